import StreamDiffCore

/// Makes the operations that write a file of a source under a `SpareName`: its pages and pieces, then its record.
struct SpareCopy: Sendable {
  /// Values in one call: about 1 MiB of pieces.
  private static let batchValues = 32

  private let path: [UInt8]
  private let name = SpareName.random()
  /// The last key of `path` that was copied; at first that of its record.
  private var last: [UInt8]
  private(set) var isComplete = false

  init(of path: [UInt8]) {
    self.path = path
    last = DirectoryKey.record(path)
  }

  /// Blocks.
  mutating func nextOperations(reading source: some SyncSource) throws -> [Operation] {
    var records: [DigestRecord] = []
    try source.readRecords(from: last + [0], to: path + [1], limit: Self.batchValues, into: &records)
    isComplete = records.isEmpty
    let keys = isComplete ? [DirectoryKey.record(path)] : records.map(\.key)
    last = keys[keys.count - 1]
    var operations: [Operation] = []
    try source.readValues(of: keys) { index, bytes in
      var value = bytes.withUnsafeBytes { Array($0) }
      if isComplete {
        var record = try DirectoryRecord(decoding: value, path: path)
        record.attributes?.firstName = nil
        // The copy lacks the protection of the file's directories.
        record.mode &= 0o700
        record.attributes?.extended = []
        value = record.encode()
      }
      operations.append(Operation(key: name + keys[index].dropFirst(path.count), change: .put(value: value)))
    }
    return operations
  }
}
