import StreamDiffCore

/// Layers of undo records, read as one: the first layer that has a key wins.
struct UndoLayers: Sendable {
  /// The most undo records that a reader holds in memory.
  static let pageRecords = 1024

  let stored: StoredView
  let history: KeyspaceRecord
  /// In ascending order.
  let numbers: [VersionNumber]

  func record(of key: [UInt8]) throws(StorageError) -> UndoRecord? {
    try stored.source.undoRecord(of: key, layers: numbers, in: history)
  }

  func value(of record: UndoRecord) throws(StorageError) -> [UInt8]? {
    try stored.source.oldValue(of: record, in: history)
  }

  func page(from lower: [UInt8], below upper: [UInt8]?, limit: Int) throws(StorageError) -> UndoPage {
    try stored.source.undoRecords(layers: numbers, from: lower, below: upper, limit: limit, in: history)
  }

  /// Calls `body` for each record, in key order.
  func forEach(_ body: ([UInt8], UndoRecord) throws(StorageError) -> Void) throws(StorageError) {
    var next: [UInt8]? = []
    while let lower = next {
      let page = try page(from: lower, below: nil, limit: Self.pageRecords)
      for (key, record) in page.records { try body(key, record) }
      next = page.next
    }
  }
}

/// Iterates over undo records page by page. Pages grow while they are read in sequence, and a seek within the current
/// page reads nothing.
struct UndoCursor {
  private static let firstPageRecords = 16

  private let layers: UndoLayers
  private let upper: [UInt8]?
  /// The keys that `records` covers.
  private var range = KeyRange(from: [], to: [])
  private var records: [(key: [UInt8], record: UndoRecord)] = []
  private var offset = 0
  private var limit = firstPageRecords

  init(_ layers: UndoLayers, below upper: [UInt8]?) {
    self.layers = layers
    self.upper = upper
  }

  /// Moves to the first record at or after `key`.
  mutating func seek(_ key: [UInt8]) {
    if range.contains(key) {
      offset = records.partitioningIndex { !KeyOrder.precedes($0.key, key) }
    } else {
      (range, records, offset, limit) = (KeyRange(from: key, to: key), [], 0, Self.firstPageRecords)
    }
  }

  /// The current record; `nil` at the end.
  mutating func peek() throws(StorageError) -> (key: [UInt8], record: UndoRecord)? {
    while offset == records.count {
      guard let next = range.upper else { return nil }
      let page = try layers.page(from: next, below: upper, limit: limit)
      (range, records, offset) = (KeyRange(from: next, to: page.next), page.records, 0)
      limit = min(2 * limit, UndoLayers.pageRecords)
    }
    return records[offset]
  }

  mutating func skip() { offset += 1 }
}

extension UndoRecord {
  /// The digest record that the old entry had; `nil` if the key was absent.
  func digestRecord(of key: [UInt8], using hash: inout SHA256) -> DigestRecord? {
    guard let digest = digest(of: key, using: &hash), let valueBytes else { return nil }
    return DigestRecord(key: key, digest: digest, valueBytes: valueBytes)
  }
}
