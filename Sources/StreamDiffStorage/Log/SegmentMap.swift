import StreamDiffCore

/// Where the entries of an old segment lie. It stands in a small file beside the segment, so that a start need not read the
/// segment: each entry is checked when it is read.
///
/// It is written when the state's files cover all of these entries, so none of them will be replaced, and the segment
/// is kept for other members alone. Integers are little-endian:
///
///     format u32 = 1 | generation u64 | first entry u64 | term before it u64 | runs u32 | records u32
///     a run:     its first entry u64 | term u64
///     a record:  number u32 | first sector u32 | sectors u32 | entries u32
///     CRC32c of all that u32
public struct SegmentMap: Hashable, Sendable {
  struct Run: Hashable {
    var first: LogIndex
    var term: Term
  }

  struct Record: Hashable {
    var extent: RecordExtent
    var entries: UInt32
  }

  private static let format: UInt32 = 1
  private static let headBytes = 36
  /// A segment of 64 MiB with the smallest records takes 2 MiB.
  static let maximumBytes = 64 << 20

  let generation: UInt64
  /// The first entry, and the term of the one before it.
  let first: LogIndex
  let previousTerm: Term
  let runs: [Run]
  let records: [Record]

  static func name(of generation: UInt64) -> String {
    "map-" + SegmentFile.name(of: generation).dropFirst(4)
  }

  /// - Returns: `nil` for another file.
  static func generation(ofName name: String) -> UInt64? {
    name.hasPrefix("map-") ? SegmentFile.generation(ofName: "log-" + name.dropFirst(4)) : nil
  }

  /// Writes the file.
  /// - Parameter directory: the log's.
  public func write(to directory: String, _ fileSystem: any FileSystem) throws(StorageError) {
    try fileSystem.replaceFile(directory + "/" + Self.name(of: generation), with: encode())
  }

  /// - Returns: `nil` if there is none, or none that can be used: then the segment is read.
  static func read(
    _ generation: UInt64, in directory: String, _ fileSystem: any FileSystem
  ) -> SegmentMap? {
    let path = directory + "/" + name(of: generation)
    guard let bytes = try? fileSystem.readFile(path, limit: maximumBytes),
      let map = SegmentMap(decoding: bytes),
      map.generation == generation
    else { return nil }
    return map
  }

  init(generation: UInt64, first: LogIndex, previousTerm: Term, runs: [Run], records: [Record]) {
    (self.generation, self.first, self.previousTerm) = (generation, first, previousTerm)
    (self.runs, self.records) = (runs, records)
  }

  func encode() -> [UInt8] {
    var bytes = [UInt8](littleEndian: Self.format)
    bytes.reserveCapacity(Self.headBytes + 16 * (runs.count + records.count) + 4)
    for value in [generation, first.rawValue, previousTerm.rawValue] {
      bytes.append(littleEndian: value)
    }
    bytes.append(littleEndian: UInt32(runs.count))
    bytes.append(littleEndian: UInt32(records.count))
    for run in runs {
      bytes.append(littleEndian: run.first.rawValue)
      bytes.append(littleEndian: run.term.rawValue)
    }
    for record in records {
      for value in [record.extent.number, record.extent.sector, record.extent.sectors, record.entries] {
        bytes.append(littleEndian: value)
      }
    }
    return ChecksumPlace.last.adding(to: bytes)
  }

  /// - Returns: `nil` unless the bytes are a whole map whose parts agree.
  init?(decoding bytes: [UInt8]) {
    guard var reader = LittleEndianReader(file: bytes), reader.u32() == Self.format,
      let generation = reader.u64(), let first = reader.u64(),
      let previousTerm = reader.u64(), let runCount = reader.u32(), let recordCount = reader.u32(),
      reader.remaining == 16 * (Int(runCount) + Int(recordCount)),
      first <= LogIndex.maximum.rawValue, previousTerm <= Term.maximum.rawValue
    else { return nil }
    var runs: [Run] = []
    for _ in 0..<runCount {
      guard let first = reader.u64(), let term = reader.u64(), first <= LogIndex.maximum.rawValue,
        term <= Term.maximum.rawValue
      else { return nil }
      runs.append(Run(first: LogIndex(first), term: Term(term)))
    }
    var records: [Record] = []
    for _ in 0..<recordCount {
      guard let number = reader.u32(), let sector = reader.u32(), let sectors = reader.u32(),
        let entries = reader.u32()
      else { return nil }
      records.append(
        Record(extent: RecordExtent(number: number, sector: sector, sectors: sectors), entries: entries))
    }
    self.init(
      generation: generation, first: LogIndex(first), previousTerm: Term(previousTerm), runs: runs,
      records: records)
    guard isConsistent else { return nil }
  }

  /// Whether runs begin with the first entry, ascend, and belong to entries that there are.
  private var isConsistent: Bool {
    let count = records.reduce(0) { $0 + UInt64($1.entries) }
    guard records.allSatisfy({ $0.entries > 0 && $0.extent.sectors > 0 }), let head = runs.first,
      let last = runs.last, head.first == first, head.term >= previousTerm, last.first < first + count
    else { return false }
    return zip(runs, runs.dropFirst()).allSatisfy { $0.first < $1.first && $0.term < $1.term }
  }
}
