/// The origins of consecutive new pieces of a client's patch, with the old pieces that they name.
struct OriginSegment: Sendable {
  struct OldPiece {
    /// A position in `paths`.
    let path: UInt32
    let id: ContentID
  }

  /// Old pieces without a match that are kept between two with one, so that the base of a dense edit has no holes.
  private static let bridgedPieces = 2
  private static let landmarkDistance = 64

  private(set) var paths: [[UInt8]] = []
  /// In the order of their reads, which is file order within a frame.
  private(set) var oldPieces: [OldPiece] = []
  /// Positions in `oldPieces`.
  private var matches: [UInt32] = []
  /// For each new piece, its part of `matches`.
  private var newPieces: [ContentID: Range<UInt32>] = [:]
  /// For each piece that is copied to another path, the position of its old path in `paths`.
  private var copies: [ContentID: UInt32] = [:]
  /// The first new or copied piece, and further ones at regular distances. They are not encoded.
  private(set) var landmarks: [ContentID] = []
  /// An estimate in bytes.
  private(set) var memory = 0

  init() {}

  mutating func add(old id: ContentID, at path: ArraySlice<UInt8>) {
    let path = number(of: path)
    oldPieces.append(OldPiece(path: path, id: id))
    memory += MemoryLayout<OldPiece>.stride
  }

  /// - Parameter found: positions in `oldPieces`.
  mutating func add(new id: ContentID, matching found: [UInt32]) {
    count(id)
    newPieces[id] = UInt32(matches.count)..<UInt32(matches.count + found.count)
    matches += found
    memory += 4 * found.count
  }

  mutating func add(copy id: ContentID, from path: ArraySlice<UInt8>) {
    count(id)
    let path = number(of: path)
    copies[id] = path
  }

  func holder(of id: ContentID) -> [UInt8]? { copies[id].map { paths[Int($0)] } }

  func hasSources(for id: ContentID) -> Bool { newPieces[id] != nil }

  /// The old pieces from which these new ones come, in file order.
  func sources(of pieces: [ContentID]) -> [(path: [UInt8], id: ContentID)] {
    let ranges = pieces.compactMap { newPieces[$0] }.map { Int($0.lowerBound)..<Int($0.upperBound) }
    var positions: [Int] = []
    for position in Set(ranges.flatMap { matches[$0] }).sorted().map(Int.init) {
      if let last = positions.last, position - last <= Self.bridgedPieces + 1,
        oldPieces[last].path == oldPieces[position].path
      {
        positions += last + 1..<position
      }
      positions.append(position)
    }
    return positions.map { (paths[Int(oldPieces[$0].path)], oldPieces[$0].id) }
  }

  private mutating func count(_ id: ContentID) {
    if (newPieces.count + copies.count) / Self.landmarkDistance == landmarks.count { landmarks.append(id) }
    memory += 48
  }

  private mutating func number(of path: ArraySlice<UInt8>) -> UInt32 {
    if paths.last?[...] != path {
      paths.append(Array(path))
      memory += 48 + path.count
    }
    return UInt32(paths.count - 1)
  }
}

/// The encoding serves a temporary file of this process: a CRC-32C, and then each list behind its length.
extension OriginSegment {
  var encoded: [UInt8] {
    var writer = PackedWriter()
    func append(_ id: ContentID, _ numbers: UInt32...) {
      writer.bytes.append(littleEndian: id.bits)
      for number in numbers { writer.append(Int(number)) }
    }
    writer.append(paths.count)
    for path in paths {
      writer.append(path.count)
      writer.bytes += path
    }
    writer.append(oldPieces.count)
    for piece in oldPieces { append(piece.id, piece.path) }
    writer.append(matches.count)
    for match in matches { writer.append(Int(match)) }
    writer.append(newPieces.count)
    for (id, range) in newPieces { append(id, range.lowerBound, UInt32(range.count)) }
    writer.append(copies.count)
    for (id, path) in copies { append(id, path) }
    return ChecksumPlace.first.adding(to: writer.bytes)
  }

  init(decoding bytes: [UInt8]) throws {
    guard let body = ChecksumPlace.first.content(of: bytes) else {
      throw SyncProtocolError(.dataLoss, "a temporary file does not hold what was written")
    }
    var reader = PackedReader(Array(body))
    func length() throws -> Int { try reader.number("length") }
    func number() throws -> UInt32 { UInt32(try reader.number("position", atMost: Int(UInt32.max))) }
    func nextID() throws -> ContentID { ContentID(bits: try reader.integer(bytes: 8)) }
    for _ in 0..<(try length()) {
      let count = try length()
      paths.append(Array(try reader.take(count)))
    }
    for _ in 0..<(try length()) {
      let id = try nextID()
      oldPieces.append(OldPiece(path: try number(), id: id))
    }
    for _ in 0..<(try length()) { matches.append(try number()) }
    for _ in 0..<(try length()) {
      let (id, start, count) = try (nextID(), number(), number())
      newPieces[id] = start..<start + count
    }
    for _ in 0..<(try length()) {
      let (id, path) = try (nextID(), number())
      copies[id] = path
    }
  }
}
