import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffWire

extension StateView {
  /// The values that may be `TokenRecord`s. Blocks.
  func tokenRecords() throws -> [[UInt8]] {
    guard let keyspace = keyspace(named: .reserved) else { return [] }
    return try tokenEntries().compactMap { try get($0.key, in: keyspace) }
  }

  /// Blocks.
  func tokenEntries() throws -> [DigestRecord] {
    guard let keyspace = keyspace(named: .reserved) else { return [] }
    let start = TokenRecord.keyPrefix
    return try digests(in: keyspace, ranges: [(start, start + [0xff])], limit: TokenRecord.maximumCount)
      .filter { $0.valueBytes <= TokenRecord.maximumBytes }
  }
}

extension Replica {
  /// - Parameter records: verified ones.
  func replicate(_ records: [TokenRecord]) async throws {
    let operations = records.map { Operation(key: $0.key, change: .put(value: $0.bytes)) }
    for part in try operations.logEntries() {
      let applied = try await propose(
        .operations(OperationBatch(keyspace: .reserved, kind: .plain, operations: part)))
      guard case .refused = applied.outcome else { continue }
      let name = KeyspaceName.reserved
      throw GRPCStatus(
        .failedPrecondition,
        "keyspace \(name) was put to another use: remove it with `streamdiff drop \(name)`")
    }
  }
}
