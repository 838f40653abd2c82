import StreamDiffCore

/// The entries that a disk holds for certain: those whose record was written to a segment and then synced. It reads what the log
/// writes (`RecordItem` in StreamDiffStorage describes the format) and believes nothing that the log says of itself.
struct SyncedLog {
  struct Entry: Equatable {
    var term: UInt64
    var payload: [UInt8]
  }

  private static let sectorBytes = 512
  private static let sectorPayloadBytes = 496

  /// Entry `n` is at `n - 1`; `nil` if a copy of the disk began after it.
  private var entries: [Entry?] = []
  private var unsynced: [[UInt8]] = []

  mutating func write(_ bytes: UnsafeRawBufferPointer) { unsynced.append(Array(bytes)) }

  /// What was written since the last sync does not count: the process ended, or the sync failed.
  mutating func forget() { unsynced.removeAll(keepingCapacity: true) }

  mutating func sync() {
    for record in unsynced { take(record) }
    forget()
  }

  func holds(_ payload: [UInt8], at index: LogIndex) -> Bool {
    guard index > .zero, index.rawValue <= UInt64(entries.count), let entry = entries[Int(index.rawValue) - 1]
    else { return false }
    return entry.payload == payload
  }

  private mutating func take(_ record: [UInt8]) {
    var reader = Reader(record)
    let end = Reader.headBytes + Int(reader.u32())
    _ = reader.u32()
    // The last entry, if the record removes what follows it.
    var last: Int?
    while reader.position < end {
      switch reader.u8() {
      case let kind where kind == 1 || kind == 7:
        let (index, term) = (Int(reader.u64()), reader.u64())
        // A placed entry keeps its stored form: only clients without pieces ask what was synced.
        if kind == 7 { reader.position += 8 }
        add(Entry(term: term, payload: reader.bytes(Int(reader.u32()))), at: index)
        if last != nil { last = index }
      case 2: reader.position += 24
      case 3: (last, _) = (Int(reader.u64()) - 1, reader.u64())
      default: return  // the end of a segment, alone in its record
      }
    }
    if let last, last < entries.count { entries.removeLast(entries.count - last) }
  }

  private mutating func add(_ entry: Entry, at index: Int) {
    if index <= entries.count {
      // A start writes the last record again.
      if entries[index - 1] == entry { return }
      entries.removeLast(entries.count + 1 - index)
    }
    while entries.count < index - 1 { entries.append(nil) }
    entries.append(entry)
  }

  /// Reads a record, whose bytes fill the payloads of consecutive sectors.
  private struct Reader {
    static let headBytes = 8
    private let record: [UInt8]
    var position = 0

    init(_ record: [UInt8]) { self.record = record }

    mutating func u8() -> UInt8 {
      defer { position += 1 }
      return record[position / sectorPayloadBytes * sectorBytes + position % sectorPayloadBytes]
    }
    mutating func u32() -> UInt32 { (0..<4).reduce(0) { $0 | UInt32(u8()) << (8 * $1) } }
    mutating func u64() -> UInt64 { (0..<8).reduce(0) { $0 | UInt64(u8()) << (8 * $1) } }
    mutating func bytes(_ count: Int) -> [UInt8] { (0..<count).map { _ in u8() } }
  }
}
