import StreamDiffCore
import StreamDiffService

/// A peer's copy of the pulled keyspace. Peers of one version share its storage.
struct PeerContent: SyncContent {
  let index = LogIndex.zero
  private(set) var tree = MerkleTree()
  private var values: [[UInt8]: [UInt8]] = [:]
  private var records: [DigestRecord] = []

  /// Eight entries, of which one depends on the version.
  init(version: UInt8) {
    apply(
      (0..<8).map {
        Operation(
          key: Array("setting/\($0)".utf8),
          change: .put(value: Array(repeating: $0 == 0 ? version : 0, count: 64)))
      })
  }

  var puts: [Operation] { records.map { Operation(key: $0.key, change: .put(value: values[$0.key] ?? [])) } }

  mutating func apply(_ operations: [Operation]) {
    for operation in operations {
      values[operation.key] = if case .put(let value) = operation.change { value } else { nil }
    }
    var hash = SHA256()
    records = values.sorted { KeyOrder.precedes($0.key, $1.key) }.map {
      DigestRecord(
        key: $0.key, digest: EntryDigest.of(key: $0.key, value: $0.value, using: &hash),
        valueBytes: $0.value.count)
    }
    var builder = MerkleTreeBuilder()
    for record in records {
      builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
    }
    tree = builder.finish()
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into result: inout [DigestRecord]) {
    result += records.filter { KeyRange(from: lower, to: upper).contains($0.key) }.prefix(limit)
  }
}
