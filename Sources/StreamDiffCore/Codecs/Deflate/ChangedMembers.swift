/// Selects the members of zip and gzip files whose Huffman coding is worth undoing: those of the data that the prefix lacks,
/// and their likely predecessors. Equal members stay as they are on both sides, where they match without being recoded.
///
/// It goes by headers and hashes alone. A wrong selection costs bytes in the patch, but the frame still restores its data.
struct ChangedMembers {
  /// A member without a namesake pays for recoding so many times its size on each side of its old place.
  private static let reach: Int = 4
  /// If the members without a namesake have one such part of the prefix's size, their predecessors may be anywhere.
  private static let orphanDivisor: Int = 16

  /// Ascending ranges of the data.
  private(set) var new: [Range<Int>]
  /// Ascending ranges of the prefix.
  private(set) var old: [Range<Int>]
  /// The size of the data's members that are left out.
  private(set) var equalBytes: Int = 0
  /// The size of the selected members of the data that have no namesake in the prefix. Only they may have moved.
  private(set) var orphanBytes: Int

  /// - Parameter isSearched: whether a search by content has found the prefix, so that names and order tell nothing.
  init(_ data: [UInt8], runs: [Range<Int>], prefix: [UInt8], prefixRuns: [Range<Int>], isSearched: Bool) {
    new = runs
    old = prefixRuns
    orphanBytes = runs.totalCount
    let members = DeflateMember.list(in: data, runs: runs)
    guard members.count > 1 else { return }
    let former = DeflateMember.list(in: prefix, runs: prefixRuns)
    let formerHashes = Set(former.map(\.hash))
    let isChanged = members.map { !formerHashes.contains($0.hash) }
    let namesakes = Self.namesakes(of: members, among: former)
    let orphans = members.indices.filter { isChanged[$0] && namesakes[$0] == nil }
    orphanBytes = orphans.map { members[$0].bytes }.totalCount
    let changed = DeflateMember.ranges(of: members) { isChanged[$0] }
    // A few equal members may lie in the stored blocks of one long stream, which should stay whole.
    guard changed.totalCount <= runs.totalCount / 8 * 7 else { return }
    new = changed
    equalBytes = runs.totalCount - changed.totalCount

    let wantsAll = isSearched || orphanBytes >= prefixRuns.totalCount / Self.orphanDivisor
    var isWanted = [Bool](repeating: wantsAll, count: former.count)
    for (index, namesake) in namesakes.enumerated() where isChanged[index] {
      if let namesake { isWanted[namesake] = true }
    }
    let places = Dictionary(zip(former.map(\.hash), former.indices)) { first, _ in first }
    let anchors = members.indices.map { namesakes[$0] ?? places[members[$0].hash] }
    for step in [1, -1] {
      for index in Self.neighbours(of: members, at: anchors, among: former, step: step) {
        isWanted[index] = true
      }
    }
    let hashes = Set(members.map(\.hash))
    old = DeflateMember.ranges(of: former) { isWanted[$0] && !hashes.contains(former[$0].hash) }
  }

  /// For each member, the index of the only former one with its name, if their sizes are similar.
  private static func namesakes(of members: [DeflateMember], among former: [DeflateMember]) -> [Int?] {
    let indices = [UInt64?: Int?](zip(former.map(\.name), former.indices.map(Optional.some))) { _, _ in nil }
    return members.map { member in
      guard member.name != nil, let index = indices[member.name] ?? nil else { return nil }
      let difference = abs(member.bytes.count - former[index].bytes.count)
      return difference <= min(member.bytes.count, 32 << 10) ? index : nil
    }
  }

  /// The indices of the former members that lie where the members without an anchor would be.
  /// - Parameters:
  ///   - anchors: for each member, the index of the former one with its name or content.
  ///   - step: 1 to go on from the anchor before such a member, and -1 to go back from the one after it.
  private static func neighbours(
    of members: [DeflateMember], at anchors: [Int?], among former: [DeflateMember], step: Int
  )
    -> [Int]
  {
    var found: [Int] = []
    var next = -1
    var credit = 0
    for index in step > 0 ? Array(members.indices) : members.indices.reversed() {
      if let anchor = anchors[index] {
        next = anchor + step
        credit = 0
        continue
      }
      credit += reach * members[index].bytes.count
      while credit > 0, former.indices.contains(next) {
        found.append(next)
        credit -= former[next].bytes.count
        next += step
      }
    }
    return found
  }
}

extension [Range<Int>] {
  var totalCount: Int { reduce(0) { $0 + $1.count } }
}
