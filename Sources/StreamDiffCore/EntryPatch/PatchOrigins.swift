/// Records, while a client's root patch is decoded, which old pieces each new piece comes from. `BaseSelector` names
/// those as the base for followers.
///
/// A frame of the patch reads a wide range of old pieces, and then yields its new ones. Naming that whole range in each
/// command would cost more than the edits. So samples of the old bytes are looked up in the new ones, and only the old
/// pieces with a match are kept. Edits may be too dense for any sample to match; then the offset in the frame decides.
package struct PatchOrigins: Sendable {
  private struct OldPiece {
    let path: UInt32
    let id: ContentID
  }

  /// Memory for all pieces, enough for about 8 GiB of new content. Later pieces are not traced.
  private static let memoryBytes = 96 << 20
  /// Old pieces without a match that are kept between two with one, so that the base of a dense edit has no holes.
  private static let bridgedPieces = 2

  private var paths: [[UInt8]] = []
  /// In the order of their reads, which is file order within a frame.
  private var oldPieces: [OldPiece] = []
  /// The position in `oldPieces` of the current frame's first read.
  private var frameStart = 0
  /// Where each old piece of the frame ends, and the last new one, in bytes from the frame's first.
  private var oldEnds: [Int] = []
  private var newEnd = 0
  private var isReading = false
  private var samples = SampleTable()
  /// Positions in `oldPieces`.
  private var matches: [UInt32] = []
  /// For each new piece, its part of `matches`.
  private var newPieces: [ContentID: Range<UInt32>] = [:]
  /// For each piece that is copied to another path, the position of its old path in `paths`.
  private var copies: [ContentID: UInt32] = [:]
  private var room = Self.memoryBytes

  package init() {}

  /// Notes a value that the decoder has read from a directory keyspace.
  package mutating func noteRead(of key: [UInt8], _ value: RawSpan) {
    guard room > 0, let id = ContentID(key: key), id.isPiece else { return }
    if !exchange(&isReading, with: true) { (frameStart, oldEnds, newEnd) = (oldPieces.count, [], 0) }
    oldEnds.append((oldEnds.last ?? 0) + value.byteCount)
    samples.add(value, of: oldPieces.count, since: frameStart)
    let path = number(ofPathOf: key)
    oldPieces.append(OldPiece(path: path, id: id))
    room -= MemoryLayout<OldPiece>.stride
  }

  /// Notes a change that the decoder has rebuilt.
  package mutating func note(_ change: RootPatchChange) {
    isReading = false
    guard room > 0, let value = change.put?.value, let id = ContentID(key: change.key), id.isPiece else {
      return
    }
    room -= 48
    switch value {
    case .copy(let source):
      let path = number(ofPathOf: source)
      copies[id] = path
    case .bytes(let bytes):
      var found = unsafe samples.pieces(matching: bytes.span.bytes, since: frameStart)
      if found.isEmpty { found = pieces(at: newEnd..<newEnd + bytes.count, for: change.key) }
      newEnd += bytes.count
      guard !found.isEmpty else { return }
      newPieces[id] = UInt32(matches.count)..<UInt32(matches.count + found.count)
      matches += found
      room -= 4 * found.count
    }
  }

  /// The frame's old pieces at these offsets. If the frame reads several files, only those of the key's own file count.
  private func pieces(at offsets: Range<Int>, for key: [UInt8]) -> [UInt32] {
    let first = oldEnds.partitioningIndex { $0 > offsets.lowerBound }
    let end = min(oldEnds.count, oldEnds.partitioningIndex { $0 >= offsets.upperBound } + 1)
    guard first < end else { return [] }
    let isOneFile = oldPieces[frameStart].path == oldPieces.last?.path
    return (frameStart + first..<frameStart + end)
      .filter { isOneFile || paths[Int(oldPieces[$0].path)][...] == ContentID.path(of: key) }.map(UInt32.init)
  }

  /// The old path of a piece that the patch copies.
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

  private mutating func number(ofPathOf key: [UInt8]) -> UInt32 {
    let path = ContentID.path(of: key)
    if paths.last?[...] != path {
      paths.append(Array(path))
      room -= 48 + path.count
    }
    return UInt32(paths.count - 1)
  }
}

/// Finds the old pieces of one frame by samples of their bytes. A newer sample may evict an older one.
private struct SampleTable {
  private struct Slot {
    var tag: UInt32 = 0
    var piece: UInt32 = 0
    /// False for an empty slot, and for a sample that several pieces have.
    var isUnique = false
  }

  private static let sampleBytes = 16
  /// The distance between two samples of an old piece. So many consecutive offsets of a new piece meet one of them.
  private static let sampleDistance = 64
  /// The distance between two searches in a new piece.
  private static let searchDistance = 256
  /// Twice as many slots as the largest prefix of a frame has samples.
  private static let slotBits: UInt64 = 18

  /// Empty until the first sample.
  private var slots: [Slot] = []

  /// - Parameter first: the frame's first piece. Samples of earlier pieces are stale.
  mutating func add(_ bytes: RawSpan, of piece: Int, since first: Int) {
    if slots.isEmpty { slots = Array(repeating: Slot(), count: 1 << Self.slotBits) }
    for offset in stride(from: 0, through: bytes.byteCount - Self.sampleBytes, by: Self.sampleDistance) {
      let (index, tag) = Self.hash(bytes, at: offset)
      let old = slots[index]
      let isShared = old.tag == tag && old.piece >= first && (old.piece != piece || !old.isUnique)
      slots[index] = Slot(tag: tag, piece: UInt32(piece), isUnique: !isShared)
    }
  }

  func pieces(matching bytes: RawSpan, since first: Int) -> [UInt32] {
    guard !slots.isEmpty else { return [] }
    var found: [UInt32] = []
    let end = bytes.byteCount - Self.sampleBytes + 1
    for start in stride(from: 0, to: end, by: Self.searchDistance) {
      var offset = start
      while offset < min(end, start + Self.sampleDistance) {
        let (index, tag) = Self.hash(bytes, at: offset)
        let slot = slots[index]
        if slot.tag == tag, slot.isUnique, slot.piece >= first {
          if !found.contains(slot.piece) { found.append(slot.piece) }
          break
        }
        offset += 1
      }
    }
    return found
  }

  private static func hash(_ bytes: RawSpan, at offset: Int) -> (index: Int, tag: UInt32) {
    let low = unsafe bytes.unsafeLoadUnaligned(fromByteOffset: offset, as: UInt64.self)
    let high = unsafe bytes.unsafeLoadUnaligned(fromByteOffset: offset + 8, as: UInt64.self)
    let product = (low ^ 0xA076_1D64_78BD_642F).multipliedFullWidth(by: high ^ 0xE703_7ED1_A0B4_28DB)
    let hash = product.high ^ product.low
    return (Int(truncatingIfNeeded: hash >> (64 - slotBits)), UInt32(truncatingIfNeeded: hash))
  }
}
