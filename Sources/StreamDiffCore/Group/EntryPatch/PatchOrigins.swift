/// Records, while a client's root patch is decoded, which old pieces each new piece comes from. `BaseSelector` names
/// those as the base for followers.
///
/// A frame of the patch reads a wide range of old pieces, and then yields its new ones. Naming that whole range in each
/// command would cost more than the edits. The runs of a dense or word frame tell which old pieces a new one needs. Elsewhere,
/// samples of the old bytes are looked up in the new ones, and only the old pieces with a match are kept. Edits may be too
/// dense for any sample to match; then the offset in the frame decides.
///
/// The origins are kept in segments. The first ones stay in memory, and later ones go to a store. Commands come in the order
/// of the patch, so each stored segment is loaded once.
///
/// Without space for that store, the pieces beyond about 8 GiB travel without a base.
package struct PatchOrigins: Sendable {
  /// Complete segments that stay in memory, those that are loaded at a time, and those in the store. Later pieces are
  /// not traced.
  private static let segments = (held: 5, loaded: 2, stored: 96)
  /// Memory for the old pieces of one frame. Further ones are not traced.
  private static let frameBytes = 4 << 20

  private let store: HeldPieces.Store?
  private let segmentBytes: Int
  private var held: [OriginSegment] = []
  private var stored: [HeldPieces.Load] = []
  /// For some pieces of each stored segment, its position in `stored`.
  private var landmarks: [ContentID: UInt8] = [:]
  private var loaded: [(number: UInt8, segment: OriginSegment)] = []
  private var open = OriginSegment()
  /// The memory that `open` had at its start.
  private var carriedBytes = 0
  private var isFull = false
  /// The old pieces that were read before the current frame. `samples` numbers all reads in a row.
  private var earlierReads = 0
  /// The position in `open.oldPieces` of the current frame's first read, and the memory of `open` before it.
  private var frameStart = (position: 0, memory: 0)
  /// Where each old piece of the frame ends, and the last new one, in bytes from the frame's first.
  private var oldEnds: [Int] = []
  private var newEnd = 0
  private var isReading = false
  private var samples = SampleTable()

  /// - Parameters:
  ///   - store: without one, or if it fails, memory alone covers about 8 GiB of new content.
  ///   - segmentBytes: the memory of one segment.
  package init(store: HeldPieces.Store? = nil, segmentBytes: Int = 12 << 20) {
    (self.store, self.segmentBytes) = (store, segmentBytes)
  }

  /// Notes a value that the decoder has read from a directory keyspace.
  package mutating func noteRead(of key: [UInt8], _ value: RawSpan) {
    guard !isFull, let id = ContentID(key: key), id.isPiece else { return }
    if !exchange(&isReading, with: true) {
      earlierReads += oldEnds.count
      (frameStart, oldEnds, newEnd) = ((open.oldPieces.count, open.memory), [], 0)
    }
    guard open.memory - frameStart.memory < Self.frameBytes else { return }
    samples.add(value, of: earlierReads + oldEnds.count, since: earlierReads)
    oldEnds.append((oldEnds.last ?? 0) + value.byteCount)
    open.add(old: id, at: ContentID.path(of: key))
  }

  /// Notes a change that the decoder has rebuilt. Blocks if a segment goes to the store.
  package mutating func note(_ change: RootPatchChange) {
    isReading = false
    if !isFull, open.memory - carriedBytes >= segmentBytes { endSegment() }
    guard !isFull, let value = change.put?.value, let id = ContentID(key: change.key), id.isPiece else {
      return
    }
    switch value {
    case .copy(let source): open.add(copy: id, from: ContentID.path(of: source))
    case .bytes(let bytes):
      var found = change.origins.flatMap(positions).map(UInt32.init)
      if change.origins.reduce(0, { $0 + $1.count }) < bytes.count {
        let sampled = unsafe samples.pieces(matching: bytes.span.bytes, since: earlierReads)
        found += sampled.map { UInt32(Int($0) - earlierReads + frameStart.position) }
      }
      if found.isEmpty { found = pieces(at: newEnd..<newEnd + bytes.count, for: change.key) }
      newEnd += bytes.count
      if !found.isEmpty { open.add(new: id, matching: found) }
    }
  }

  /// Puts the open segment away. The next one begins with the old pieces of the current frame.
  private mutating func endSegment() {
    let segment = open
    if held.count >= Self.segments.held, stored.count < Self.segments.stored,
      let load = try? store?(segment.encoded)
    {
      for id in segment.landmarks { landmarks[id] = UInt8(stored.count) }
      stored.append(load)
    } else if held.count < Self.segments.held + (stored.isEmpty ? Self.segments.loaded : 0) {
      held.append(segment)
    } else {
      isFull = true
      return
    }
    open = OriginSegment()
    for piece in segment.oldPieces[frameStart.position...] {
      open.add(old: piece.id, at: segment.paths[Int(piece.path)][...])
    }
    (frameStart, carriedBytes) = ((0, 0), open.memory)
  }

  /// The positions in `open.oldPieces` of the frame's old pieces at these offsets.
  private func positions(at offsets: Range<Int>) -> Range<Int> {
    let first = oldEnds.partitioningIndex { $0 > offsets.lowerBound }
    let end = min(oldEnds.count, oldEnds.partitioningIndex { $0 >= offsets.upperBound } + 1)
    return frameStart.position + first..<frameStart.position + max(first, end)
  }

  /// The frame's old pieces at these offsets. If the frame reads several files, only those of the key's own file count.
  private func pieces(at offsets: Range<Int>, for key: [UInt8]) -> [UInt32] {
    let positions = positions(at: offsets)
    guard !positions.isEmpty else { return [] }
    let old = open.oldPieces
    let isOneFile = old[frameStart.position].path == old.last?.path
    return
      positions
      .filter { isOneFile || open.paths[Int(old[$0].path)][...] == ContentID.path(of: key) }.map(UInt32.init)
  }

  /// Loads the stored segments that the pieces of the next command are in. One that cannot be read is left out. Blocks.
  mutating func load(for operations: EncodedOperations) {
    guard !stored.isEmpty else { return }
    var needed: Set<UInt8> = []
    for operation in operations where operation.kind == .put {
      if let id = ContentID(key: Array(operations.bytes[operation.key])), let number = landmarks[id] {
        needed.insert(number)
      }
    }
    for number in needed.sorted().suffix(Self.segments.loaded)
    where !loaded.contains(where: { $0.number == number }) {
      if loaded.count == Self.segments.loaded,
        let unused = loaded.firstIndex(where: { !needed.contains($0.number) }) ?? loaded.indices.first
      {
        loaded.remove(at: unused)
      }
      if let segment = try? OriginSegment(decoding: stored[Int(number)]()) {
        loaded.append((number, segment))
      }
    }
  }

  /// The segments in memory, oldest first.
  private var segments: [OriginSegment] { held + loaded.map(\.segment) + [open] }

  /// The old path of a piece that the patch copies.
  func holder(of id: ContentID) -> [UInt8]? {
    segments.reversed().lazy.compactMap { $0.holder(of: id) }.first
  }

  func hasSources(for id: ContentID) -> Bool { segments.contains { $0.hasSources(for: id) } }

  /// The old pieces from which these new ones come, in file order.
  func sources(of pieces: [ContentID]) -> [(path: [UInt8], id: ContentID)] {
    segments.flatMap { $0.sources(of: pieces) }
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
