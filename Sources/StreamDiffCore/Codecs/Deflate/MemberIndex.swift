/// Finds the pieces of an old zip file that hold the predecessors of a frame's members, by their names or else their content.
///
/// Many build tools write a jar's members in another order each time. With this index, such a frame gets a small and complete
/// prefix at its first attempt. The index takes at most about 24 MiB.
package struct MemberIndex: Sendable {
  /// The members in the data of one frame.
  package struct Query {
    fileprivate let members: [DeflateMember]
    fileprivate let dataBytes: Int
    /// The offsets in the data at which the file continues with pieces that it keeps.
    fileprivate let gaps: Set<Int>
    /// The name of the member that began in the previous frame.
    fileprivate let openName: UInt64?

    /// Takes the arguments of `DeflateData`.
    /// - Returns: `nil` unless the data consists mostly of many small members.
    package init?(_ data: [UInt8], runs: [Range<Int>], preceding: [UInt8]) {
      guard runs.totalCount >= data.count / 2 else { return nil }
      members = DeflateMember.list(in: data, runs: runs).filter { $0.bytes.count <= largestMemberBytes }
      let named = members.filter { $0.name != nil }.map(\.bytes)
      guard named.count >= leastMembers, named.totalCount >= data.count / 8 * 7 else { return nil }
      dataBytes = data.count
      gaps = Set(runs.dropLast().map(\.upperBound))
      openName = DeflateMember.list(in: preceding, runs: [preceding.indices]).last?.name
    }
  }

  private static let maximumMembers: Int = 1 << 18
  private static let leastMembers: Int = 64
  private static let largestMemberBytes: Int = 512 << 10
  private static let largestPlace: Int = 2 * largestMemberBytes / FastCDC.average

  /// The pieces of each member.
  private var places: [Range<Int>] = []
  /// `nil` for a name that several members have, as in nested archives.
  private var byName: [UInt64: Int32?] = [:]
  private var byContent: [UInt64: Int32] = [:]

  package init() {}

  /// The pieces that a patch with so much new content may read for such indices.
  package static func affordablePieces(newBytes: Int) -> Int { 2 * newBytes / FastCDC.average }

  package var isFull: Bool { places.count >= Self.maximumMembers }

  /// Indexes the next pieces of the file.
  /// - Parameter ends: the offset after each piece in `bytes`.
  package mutating func add(_ bytes: [UInt8], ends: [Int], firstPiece: Int) {
    for member in DeflateMember.list(in: bytes, runs: [bytes.indices]) {
      let end = firstPiece + ends.partitioningIndex { $0 >= member.bytes.upperBound } + 1
      guard let name = member.name else {
        // These bytes continue the last member.
        if let last = places.popLast() { places.append(last.lowerBound..<end) }
        continue
      }
      let number = Int32(places.count)
      places.append(firstPiece + ends.partitioningIndex { $0 > member.bytes.lowerBound }..<end)
      if byName.updateValue(number, forKey: name) != nil { byName[name] = .some(nil) }
      byContent[member.hash] = number
    }
  }

  /// - Returns: the pieces, and whether they leave so little of the data that its old place has nothing to add.
  package func predecessors(of query: Query) -> (places: [Range<Int>], isComplete: Bool) {
    var found: [Range<Int>] = []
    var addedBytes = 0
    var unexplainedBytes = query.dataBytes
    for member in query.members {
      guard let name = member.name ?? (member.bytes.lowerBound == 0 ? query.openName : nil) else { continue }
      if let number = (byName[name] ?? nil) ?? byContent[member.hash] {
        let place = places[Int(number)]
        guard place.count <= Self.largestPlace else { continue }
        // The two ends of a member that keeps its middle look unchanged only beside the same ends of the old one.
        guard !query.gaps.contains(member.bytes.upperBound) else {
          found += [place.prefix(1), place.suffix(1)]
          continue
        }
        found.append(place)
      } else {
        addedBytes += member.bytes.count
      }
      unexplainedBytes -= member.bytes.count
    }
    return (found, unexplainedBytes <= query.dataBytes / 1024 && addedBytes <= query.dataBytes / 256)
  }
}
