import StreamDiffCore

/// Collects the items of one record, already divided into sectors, so that one write stores it.
struct RecordBuffer: ~Copyable {
  private let base: UnsafeMutableRawPointer
  private let capacity: Int
  /// Payload bytes so far, including the record's head.
  private var used = RecordItem.recordHeadBytes
  private var items: UInt32 = 0

  /// - Parameter bodyBytes: largest size of one record's items.
  init(bodyBytes: Int) {
    // A record may start anywhere in a page, and its write ends on a page boundary: hence one more page.
    capacity = Self.sectors(forBody: bodyBytes) + Sector.perPage
    base = .allocate(byteCount: capacity * Sector.bytes, alignment: Sector.perPage * Sector.bytes)
  }

  deinit { base.deallocate() }

  var bodyBytes: Int { used - RecordItem.recordHeadBytes }
  /// Sectors that the record fills.
  var sectors: Int { Self.sectors(forBody: bodyBytes) }

  static func sectors(forBody bytes: Int) -> Int {
    (bytes + RecordItem.recordHeadBytes + Sector.payloadBytes - 1) / Sector.payloadBytes
  }

  mutating func append(_ entry: LogEntry) {
    append(UInt8(1))
    append(entry.index.rawValue)
    append(entry.term.rawValue)
    append(UInt32(entry.encoded.count))
    entry.encoded.head.withUnsafeBytes { append($0) }
    entry.encoded.operations?.withUnsafeBytes { append($0) }
    items += 1
  }

  /// The item is smaller than that of the whole entry, since a piece is far larger than its place.
  mutating func append(_ entry: LogEntry, at places: PlacedPieces) {
    let payload: [UInt8] = PlacedEntry.encode(
      places, head: entry.encoded.head, operations: entry.encoded.operations ?? [])
    append(UInt8(7))
    append(entry.index.rawValue)
    append(entry.term.rawValue)
    append(places.pack)
    append(UInt32(places.valueBytes))
    append(UInt32(payload.count))
    payload.withUnsafeBytes { append($0) }
    items += 1
  }

  mutating func append(_ state: HardState) {
    append(UInt8(2))
    append(state.term.rawValue)
    append(state.vote.rawValue)
    append(state.commit.rawValue)
    items += 1
  }

  mutating func append(_ head: LogHead) {
    append(head.hardState)
    guard head.state != StateRecord() else { return }
    append(UInt8(6))
    append(head.state.number)
    append(head.state.base.index.rawValue)
    append(head.state.base.term.rawValue)
    append(head.state.condition.rawValue)
    append(UInt8(head.state.isUnjudged ? 1 : 0))
    items += 1
  }

  mutating func append(truncationFrom index: LogIndex, previousTerm: Term) {
    append(UInt8(3))
    append(index.rawValue)
    append(previousTerm.rawValue)
    items += 1
  }

  mutating func append(sealBefore next: UInt64) {
    append(UInt8(4))
    append(next)
    items += 1
  }

  mutating func append(_ header: SegmentHeader) {
    append(UInt8(5))
    append(SegmentHeader.magic)
    append(SegmentHeader.format)
    append(header.sectors)
    append(header.firstIndex.rawValue)
    append(header.previousTerm.rawValue)
    items += 1
  }

  /// Completes the record for sector `first` and lends the bytes to write there: its sectors, and zeros up to the end
  /// of the page. The buffer is empty afterwards.
  mutating func finish<R>(
    at first: UInt32, generation: UInt64, record: UInt32,
    _ write: (UnsafeRawBufferPointer) throws(StorageError) -> R
  ) throws(StorageError) -> R {
    let filled = sectors
    let page = Sector.perPage
    let end = (Int(first) + filled + page - 1) / page * page
    let written = end - Int(first)
    // Zero what follows the last item: the rest of its sector, and of the page.
    let tail = position(of: used)
    (base + tail).initializeMemory(as: UInt8.self, repeating: 0, count: written * Sector.bytes - tail)
    base.storeBytes(of: UInt32(bodyBytes).littleEndian, as: UInt32.self)
    base.storeBytes(of: items.littleEndian, toByteOffset: 4, as: UInt32.self)
    for index in 0..<filled {
      Sector.stamp(
        base + index * Sector.bytes, number: first + UInt32(index), generation: generation, record: record)
    }
    clear()
    return try write(UnsafeRawBufferPointer(start: base, count: written * Sector.bytes))
  }

  mutating func clear() {
    used = RecordItem.recordHeadBytes
    items = 0
  }

  /// Position in the buffer of the payload byte at `offset`.
  private func position(of offset: Int) -> Int {
    offset / Sector.payloadBytes * Sector.bytes + offset % Sector.payloadBytes
  }

  private mutating func append<Integer: FixedWidthInteger & BitwiseCopyable>(_ integer: Integer) {
    let size = MemoryLayout<Integer>.size
    guard used % Sector.payloadBytes + size <= Sector.payloadBytes, used / Sector.payloadBytes < capacity
    else {
      return withUnsafeBytes(of: integer.littleEndian) { append($0) }
    }
    base.storeBytes(of: integer.littleEndian, toByteOffset: position(of: used), as: Integer.self)
    used += size
  }

  private mutating func append(_ bytes: UnsafeRawBufferPointer) {
    var left = bytes
    while let source = left.baseAddress, left.count > 0 {
      let count = min(left.count, Sector.payloadBytes - used % Sector.payloadBytes)
      precondition(used / Sector.payloadBytes < capacity, "a record outgrew its \(capacity) sectors")
      (base + position(of: used)).copyMemory(from: source, byteCount: count)
      used += count
      left = UnsafeRawBufferPointer(rebasing: left[count...])
    }
  }
}
