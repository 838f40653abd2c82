import StreamDiffCore

/// Reads one of the two contents between which a patch leads. Encoder and decoder read the base through the same code,
/// so that they agree on its files and on each frame's prefix. Calls block.
package struct RootPatchContent: Sendable {
  /// Keys in one read of values: at most 8 MiB of pieces.
  static let keysPerRead = 256
  private static let cachedFiles = 4096

  private let readRecords: @Sendable (KeyRange, _ limit: Int, inout [DigestRecord]) throws -> Void
  let readValues: @Sendable ([[UInt8]], (Int, RawSpan) throws -> Void) throws -> Void
  let limits: PieceListLimits
  private var files: [[UInt8]: FileList] = [:]
  private var cachedPieces = 0
  /// The result of the last `readAhead`, with `nil` for an absent key.
  private var values: [[UInt8]: [UInt8]?] = [:]
  /// The last prefix, and the place of each value in it. The prefixes of consecutive frames overlap by up to a half.
  private var recent: (prefix: [UInt8], places: [[UInt8]: Range<Int>]) = ([], [:])

  init(source: any SyncSource, limits: PieceListLimits = PieceListLimits()) {
    self.limits = limits
    readRecords = { try source.readRecords(from: $0.lower, to: $0.upper, limit: $1, into: &$2) }
    readValues = { try source.readValues(of: $0, $1) }
  }

  /// - Parameter check: called before each read of records.
  package init(
    base: any DeltaBase, limits: PieceListLimits = PieceListLimits(), check: @escaping RootPatchDecoder.Check
  ) {
    self.limits = limits
    readRecords = {
      try check()
      try base.readRecords(from: $0.lower, to: $0.upper, limit: $1, into: &$2)
    }
    readValues = { try base.readValues(of: $0, $1) }
  }

  /// A copy that keeps no lists alive.
  var withoutLists: RootPatchContent {
    var copy = self
    (copy.files, copy.cachedPieces) = ([:], 0)
    copy.recent = ([], [:])
    copy.values = [:]
    return copy
  }

  func records(in range: KeyRange, limit: Int) throws -> [DigestRecord] {
    var records: [DigestRecord] = []
    try readRecords(range, limit, &records)
    return records
  }

  func forEachRecord(under prefix: [UInt8], _ visit: (DigestRecord) throws -> Void) throws {
    var cursor = RecordPages(self, KeyRange(under: prefix))
    while let record = try cursor.peek() {
      try visit(record)
      cursor.advance()
    }
  }

  /// Prepares `value(of:)` for some keys with one read. A store that is larger than its cache reads a block for each call.
  /// - Parameter entries: at most `keysPerRead` ascending keys, each with its record unless it is absent.
  mutating func readAhead(_ entries: [(key: [UInt8], record: DigestRecord?)]) throws {
    var values: [[UInt8]: [UInt8]?] = [:]
    for entry in entries where entry.record == nil { values[entry.key] = .some(nil) }
    let keys = entries.filter { $0.record?.valueBytes ?? .max <= FastCDC.maximum }.map(\.key)
    if !keys.isEmpty { try readValues(keys) { values[keys[$0]] = $1.withUnsafeBytes { Array($0) } } }
    self.values = values
  }

  /// - Returns: `nil` if the key is absent.
  package func value(of key: [UInt8]) throws -> [UInt8]? {
    if let known = values[key] { return known }
    guard try !records(in: KeyRange(from: key, to: key + [0]), limit: 1).isEmpty else { return nil }
    var bytes: [UInt8] = []
    try readValues([key]) { _, value in bytes = value.withUnsafeBytes { Array($0) } }
    return bytes
  }

  /// Reads at most `keysPerRead` consecutive pieces of a file.
  /// - Returns: their bytes, and the offset after each piece.
  func read(_ pieces: Range<Int>, of file: FileList) throws -> (bytes: [UInt8], ends: [Int]) {
    var bytes: [UInt8] = []
    var ends: [Int] = []
    try readValues(pieces.map { file.key(of: try file.pieces[$0]) }) { _, value in
      value.withUnsafeBytes { bytes += $0 }
      ends.append(bytes.count)
    }
    return (bytes, ends)
  }

  /// The list of the file with this record key. Recent lists are kept, up to the memory of the longest short one.
  mutating func file(_ key: [UInt8]) throws -> FileList? {
    if let file = files[key] { return file }
    guard let file = try FileList(key, in: self) else { return nil }
    if files.count == Self.cachedFiles || cachedPieces + file.weight > RootPatchLimits.shortFilePieces {
      (files, cachedPieces) = ([:], 0)
    }
    files[key] = file
    cachedPieces += file.weight
    return file
  }

  /// The referenced pieces, followed by the values that the plan replaces.
  /// - Parameters:
  ///   - expectedBytes: the size of the result, if the caller knows it.
  ///   - note: takes the key and the size of each value.
  mutating func prefix(
    of plan: RootPatchPlan, expectedBytes: Int = 0, note: ([UInt8], Int) -> Void = { _, _ in }
  ) throws -> [UInt8] {
    var prefix: [UInt8] = []
    let pieces = plan.references.lazy.flatMap(\.pieces).reduce(0) {
      min(RootPatchLimits.steps, $0 + $1.count)
    }
    let likelyBytes = min(RootPatchLimits.prefixBytes, pieces * FastCDC.average / 2 * 3)
    prefix.reserveCapacity(expectedBytes > 0 ? expectedBytes : likelyBytes)
    var keys: [[UInt8]] = []
    let read = readValues
    var places: [[UInt8]: Range<Int>] = [:]
    func append(_ value: RawSpan, of key: [UInt8]) throws {
      note(key, value.byteCount)
      guard prefix.count + value.byteCount <= RootPatchLimits.prefixBytes else {
        throw RootPatchError("a frame refers to too much of the base")
      }
      if value.byteCount >= FastCDC.minimum { places[key] = prefix.count..<prefix.count + value.byteCount }
      value.withUnsafeBytes { prefix += $0 }
    }
    func readKeys() throws {
      guard !keys.isEmpty else { return }
      try read(keys) { try append($1, of: keys[$0]) }
      keys = []
    }
    func add(_ key: [UInt8]) throws {
      keys.append(key)
      if keys.count == Self.keysPerRead { try readKeys() }
    }
    for reference in plan.references {
      guard let file = try file(reference.key), reference.pieces.last?.upperBound ?? 0 <= file.pieces.count
      else { throw RootPatchError("a frame refers to pieces that the base lacks") }
      for index in reference.pieces.joined() {
        let key = file.key(of: try file.pieces[index])
        guard let known = recent.places[key].map({ recent.prefix[$0] }) else {
          try add(key)
          continue
        }
        try readKeys()
        try append(known.span.bytes, of: key)
      }
    }
    try readKeys()
    for case .put(let key, _, replaces: true) in plan.steps {
      // Ascending keys let a source lend one value at a time.
      guard keys.last.map({ KeyOrder.precedes($0, key) }) ?? true else {
        throw RootPatchError("its keys are out of order")
      }
      try add(key)
    }
    try readKeys()
    recent = plan.isLast ? ([], [:]) : (prefix, places)
    return prefix
  }
}

/// Reads a file that the patch does not need.
/// - Returns: `nil` if the file has changed since its scan.
func unlessSourceChanged<Value>(_ read: () throws -> Value) throws -> Value? {
  do { return try read() } catch let error as SyncLocalError where error.code == .sourceChanged {
    return nil
  }
}

/// Walks the records of a range, with one page in memory.
private struct RecordPages {
  private static let pageRecords = 256

  private let content: RootPatchContent
  /// `nil` after the last page.
  private var unread: KeyRange?
  private var page: ArraySlice<DigestRecord> = []

  init(_ content: RootPatchContent, _ range: KeyRange) { (self.content, unread) = (content, range) }

  mutating func peek() throws -> DigestRecord? {
    if page.isEmpty, let range = unread {
      page = try content.records(in: range, limit: Self.pageRecords)[...]
      unread = page.last.flatMap {
        page.count < Self.pageRecords ? nil : KeyRange(from: $0.key + [0], to: range.upper)
      }
    }
    return page.first
  }

  mutating func advance() { page.removeFirst() }
}

extension RootPatchContent {
  /// Visits, in key order, the keys in `ranges` whose entries differ from those of `old`.
  package func forEachDifference(
    from old: RootPatchContent, in ranges: [KeyRange],
    _ visit: (_ key: [UInt8], _ old: DigestRecord?, _ new: DigestRecord?) throws -> Void
  ) throws {
    for range in ranges {
      var (before, after) = (RecordPages(old, range), RecordPages(self, range))
      while true {
        var (left, right) = (try before.peek(), try after.peek())
        if let first = left?.key, let second = right?.key, first != second {
          if KeyOrder.precedes(first, second) { right = nil } else { left = nil }
        }
        guard let key = (left ?? right)?.key else { break }
        if left != nil { before.advance() }
        if right != nil { after.advance() }
        if left?.digest != right?.digest { try visit(key, left, right) }
      }
    }
  }
}

extension KeyRange {
  /// All keys that start with `prefix`.
  package init(under prefix: [UInt8]) {
    let upper = prefix.lastIndex { $0 != .max }.map { Array(prefix[..<$0]) + [prefix[$0] + 1] }
    self.init(from: prefix, to: upper)
  }
}
