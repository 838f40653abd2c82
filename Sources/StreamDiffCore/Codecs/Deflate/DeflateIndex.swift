/// Finds the pieces of a base whose deflate blocks have given tokens. Two versions of a compressed file share no piece and often
/// no name, so nothing else shows where content has moved.
///
/// As with `SearchBudget`, the bytes that frames have missed pay for the index. It takes at most about 40 MiB.
package struct DeflateIndex: Sendable {
  /// Consecutive pieces of one file.
  package struct Place: Hashable, Sendable {
    package let file: Int
    package var pieces: Range<Int>
  }

  /// About this many bytes of a stream have one fingerprint.
  private static let bytesPerFingerprint: Int = 192
  private static let maximumFingerprints: Int = 1 << 20
  private static let maximumPlaces: Int = 1 << 19
  private static let bytesPerMiss: Int = 64
  /// A frame that misses less, or for which the index has less, is not compressed again.
  private static let leastBytes: Int = 8 << 10
  /// The bytes before a block that may be the header of its zip member.
  private static let headerBytes: Int = 512
  /// Places are joined across so many pieces. The index lacks the block that each of its reads cuts.
  private static let joinedPieces: Int = 12
  /// A large patch indexes one of so many small members, if a read has many. Their neighbours come with the joined places.
  private static let memberSpacing: Int = 8
  private static let smallMemberBytes: Int = 4 << 10
  private static let manyMembers: Int = 64
  private static let largePatchBytes: Int = 8 << 20

  private var places: [Place] = []
  /// For each place, the number of blocks for which its own stand.
  private var weights: [UInt8] = []
  private let samplesMembers: Bool
  private var placeNumbers: [UInt64: UInt32] = [:]
  /// The index has one of so many fingerprints.
  private let thinning: Int
  private let maximumBytes: Int
  private var missedBytes: Int = 0
  private var readBytes: Int = 0

  /// - Parameter newBytes: the size of the patch's new content.
  package init(newBytes: Int) {
    samplesMembers = newBytes >= Self.largePatchBytes
    maximumBytes = 4 * newBytes + (8 << 20)
    thinning = maximumBytes / Self.bytesPerFingerprint / Self.maximumFingerprints + 1
  }

  /// Whether the misses so far pay for reading more of the base.
  package var mayGrow: Bool {
    readBytes < min(maximumBytes, Self.bytesPerMiss * missedBytes) && places.count < Self.maximumPlaces
      && placeNumbers.count < Self.maximumFingerprints
  }

  /// Takes the fingerprints that the first guess of a frame lacks.
  /// - Parameters:
  ///   - codedBytes: the size of the frame's blocks. An edited stream always has some new tokens.
  ///   - weight: the number of frames for which this one stands.
  /// - Returns: whether the frame has missed enough to be worth a search.
  package mutating func note(missed: [UInt64], of codedBytes: Int, weight: Int) -> Bool {
    let bytes = missed.count * Self.bytesPerFingerprint
    guard Self.isWorthSearching(bytes, of: codedBytes) else { return false }
    missedBytes += bytes * weight
    return true
  }

  static func isWorthSearching(_ missedBytes: Int, of codedBytes: Int) -> Bool {
    missedBytes >= max(leastBytes, codedBytes / 8)
  }

  /// Counts the read that tells whether a file has deflate streams.
  package mutating func noteProbe() { readBytes += FastCDC.average }

  /// Indexes consecutive pieces of a file with deflate streams.
  /// - Parameter ends: the offset after each piece in `bytes`.
  package mutating func add(_ bytes: [UInt8], ends: [Int], firstPiece: Int, ofFile file: Int) {
    readBytes += bytes.count
    let members = DeflateMember.list(in: bytes, runs: [bytes.indices])
    let spacing = samplesMembers && members.count >= Self.manyMembers ? Self.memberSpacing : 1
    let runs = DeflateMember.ranges(of: members) {
      $0.isMultiple(of: spacing) || members[$0].bytes.count > Self.smallMemberBytes
    }
    let tokens = DeflateTokens(searching: bytes, runs: runs)
    for block in tokens.blocks {
      let weight = block.bits.count / 8 > Self.smallMemberBytes ? 1 : spacing
      let first = ends.partitioningIndex { $0 > block.bits.lowerBound / 8 - Self.headerBytes }
      let last = ends.partitioningIndex { 8 * $0 >= block.bits.upperBound }
      let place = Place(file: file, pieces: firstPiece + first..<firstPiece + last + 1)
      for fingerprint in tokens.fingerprints(of: block)
      where (fingerprint >> 16).isMultiple(of: UInt64(thinning)) && placeNumbers[fingerprint] == nil {
        if places.last != place {
          places.append(place)
          weights.append(UInt8(weight))
        }
        placeNumbers[fingerprint] = UInt32(places.count - 1)
      }
    }
  }

  /// The places that have these fingerprints, with the richest first.
  /// - Returns: nothing unless they should save a good part of a frame that now has `packedBytes`.
  package func places(of missed: [UInt64], improving packedBytes: Int) -> [Place] {
    let hits = Set(missed).compactMap { placeNumbers[$0] }.sorted()
    let weight = hits.reduce(0) { $0 + Int(weights[Int($1)]) }
    guard weight * thinning * Self.bytesPerFingerprint >= max(Self.leastBytes, packedBytes / 8) else {
      return []
    }
    var found: [(place: Place, hits: Int)] = []
    for place in hits.map({ places[Int($0)] }) {
      guard let last = found.last?.place, last.file == place.file,
        place.pieces.lowerBound <= last.pieces.upperBound + Self.joinedPieces
      else {
        found.append((place, 1))
        continue
      }
      found[found.count - 1].place.pieces = last.pieces.lowerBound..<place.pieces.upperBound
      found[found.count - 1].hits += 1
    }
    return found.sorted { $0.hits > $1.hits }.map(\.place)
  }
}

extension DeflateTokens {
  var fingerprints: [UInt64] { blocks.flatMap(fingerprints(of:)) }

  /// Hashes of 16 bytes each, at about every 256th byte of a block's tokens. The bytes themselves choose the places, so equal
  /// tokens have equal fingerprints wherever they are.
  func fingerprints(of block: Block) -> [UInt64] {
    let tokens = text[block.tokens]
    let span = tokens.span
    var fingerprints: [UInt64] = []
    var offset = 0
    while offset + 16 <= span.count {
      let hash = UInt64(truncatingIfNeeded: span.bits(at: 8 * offset)) &* 0x9E37_79B9_7F4A_7C15
      guard hash >> 56 == 1 else {
        offset += 1
        continue
      }
      fingerprints.append(
        (hash ^ UInt64(truncatingIfNeeded: span.bits(at: 8 * offset + 64))) &* 0xD6E8_FEB8_6659_FD93)
      offset += 16
    }
    return fingerprints
  }
}
