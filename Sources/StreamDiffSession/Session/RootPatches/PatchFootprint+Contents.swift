package import StreamDiffCore

extension PatchFootprint {
  /// Compares two contents of a directory keyspace by their records, and skips the pieces of files. Blocks.
  /// - Returns: `nil` if too many paths differ.
  package init?(from base: any SyncSource, to target: any SyncSource) throws {
    var changes: [(key: [UInt8], wasPresent: Bool, isDeleted: Bool)] = []
    for range in target.tree.ranges(differingFrom: base.tree) where !range.isWithinOneFile {
      var (old, new) = (RecordWalk(base, range), RecordWalk(target, range))
      while true {
        var (before, after) = (try old.peek(), try new.peek())
        if let first = before?.key, let second = after?.key, first != second {
          if KeyOrder.precedes(first, second) { after = nil } else { before = nil }
        }
        guard let key = (before ?? after)?.key else { break }
        if before != nil { old.advance() }
        if after != nil { new.advance() }
        if before?.digest != after?.digest { changes.append((key, before != nil, after == nil)) }
        guard changes.count <= Self.maximumEntries else { return nil }
      }
    }
    var entries = changes.map { Entry(path: $0.key.dropLast(), before: nil, isDeleted: $0.isDeleted) }
    try Self.describe(&entries, at: changes.indices.filter { changes[$0].wasPresent }, in: base)
    self.init(entries)
    let newBytes = target.tree.bytes - base.tree.bytes + oldBytes(omitting: [])
    guard SearchBudget(newBytes: newBytes, baseEntries: base.tree.count) != nil else { return }
    let changed = Set(entries.map(\.path))
    var kept = try Self.largeFiles(in: base).filter { !changed.contains($0) }.map {
      Entry(path: $0, before: nil)
    }
    try Self.describe(&kept, at: Array(kept.indices), in: base)
    unchanged = Array(
      kept.filter { $0.oldBytes >= Self.leastBytes }.sorted { $0.oldBytes > $1.oldBytes }
        .prefix(Self.maximumUnchanged))
  }

  /// The paths whose pages and pieces have at least `leastBytes`, up to `maximumEntries` of them.
  private static func largeFiles(in content: any SyncSource) throws -> [[UInt8]] {
    var (paths, start) = ([[UInt8]](), [UInt8]())
    var file: (path: [UInt8], bytes: Int) = ([], 0)
    while paths.count < maximumEntries {
      var records: [DigestRecord] = []
      try content.readRecords(from: start, to: nil, limit: RecordWalk.pageRecords, into: &records)
      for record in records where file.bytes < leastBytes || DirectoryKey.isRecord(record.key) {
        if DirectoryKey.isRecord(record.key) {
          file = (record.key.dropLast(), 0)
        } else if DirectoryKey.path(of: record.key) == file.path[...] {
          file.bytes += record.valueBytes
          if file.bytes >= leastBytes { paths.append(file.path) }
        }
      }
      guard records.count == RecordWalk.pageRecords, let last = records.last?.key else { break }
      start = file.bytes >= leastBytes ? DirectoryKey.path(of: last) + [1] : last + [0]
    }
    return paths
  }

  /// Fills in the old content of some entries, whose paths ascend.
  private static func describe(_ entries: inout [Entry], at indices: [Int], in base: any SyncSource) throws {
    for start in stride(from: 0, to: indices.count, by: RecordWalk.pageRecords) {
      let batch = Array(indices[start...].prefix(RecordWalk.pageRecords))
      try base.readValues(of: batch.map { DirectoryKey.record(entries[$0].path) }) { position, value in
        let index = batch[position]
        (entries[index].before, entries[index].oldBytes) = describe(value, at: entries[index].path)
      }
    }
  }

  /// The fingerprint of a record, and the size of its file.
  package static func describe(_ value: RawSpan, at path: [UInt8]) -> (fingerprint: UInt64?, size: Int) {
    var bytes = value.withUnsafeBytes { Array($0) }
    var size = 0
    if var record = try? DirectoryRecord(decoding: bytes, path: path), case .file = record.content {
      // A patch brings the new mode and attributes, and does not read the old ones.
      record.attributes = nil
      bytes = Array(record.encode().dropFirst(5))
      size = Int(min(record.size, 1 << 44))
    }
    var digest = LittleEndianReader(SHA256.digest(bytes).bytes)
    return (digest.u64(), size)
  }
}

extension PatchQuestion {
  /// Answers from the content of a directory. Blocks.
  package func answer(from content: any DeltaBase) throws -> [UInt8] {
    try answer { path in
      let key = DirectoryKey.record(path)
      var records: [DigestRecord] = []
      try content.readRecords(from: key, to: key + [0], limit: 1, into: &records)
      guard !records.isEmpty, DirectoryKey.isRecord(key) else { return nil }
      var fingerprint: UInt64?
      try content.readValues(of: [key]) { fingerprint = PatchFootprint.describe($1, at: path).fingerprint }
      return fingerprint
    }
  }

  /// Finds the entries whose old content a receiver has.
  /// - Parameter ask: sends a question, and returns its answer.
  package static func held(
    among entries: [PatchFootprint.Entry], ask: ([UInt8]) async throws -> [UInt8]
  ) async throws -> Set<PatchFootprint.Entry> {
    var marks: [Bool] = []
    for question in about(entries) { marks += try question.read(answer: try await ask(question.encoded)) }
    return Set(zip(entries, marks).filter(\.1).map(\.0))
  }
}

/// Walks the records of paths in a range, with one page in memory.
private struct RecordWalk {
  static let pageRecords: Int = 128

  private let content: any SyncSource
  /// `nil` after the last page.
  private var unread: KeyRange?
  private var page: ArraySlice<DigestRecord> = []

  init(_ content: any SyncSource, _ range: KeyRange) { (self.content, unread) = (content, range) }

  mutating func peek() throws -> DigestRecord? {
    while page.isEmpty, let range = unread.take(), !range.isEmpty {
      var records: [DigestRecord] = []
      try content.readRecords(from: range.lower, to: range.upper, limit: Self.pageRecords, into: &records)
      page = records.filter { DirectoryKey.isRecord($0.key) }[...]
      guard records.count == Self.pageRecords, let last = records.last?.key else { break }
      unread = KeyRange(from: DirectoryKey.path(of: last) + [1], to: range.upper)
    }
    return page.first
  }

  mutating func advance() { page.removeFirst() }
}

extension KeyRange {
  /// Whether the range has only pages and pieces of one path.
  fileprivate var isWithinOneFile: Bool {
    guard let end = lower.firstIndex(of: 0), end + 1 < lower.count else { return false }
    return upper?.starts(with: lower[...end]) == true
  }
}
