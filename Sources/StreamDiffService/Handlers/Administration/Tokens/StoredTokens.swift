import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffWire

extension StateView {
  /// Blocks.
  /// - Parameter known: the result of an earlier call. Only other entries are read.
  /// - Returns: the records by the digests of their entries, not verified.
  func tokenRecords(of entries: [DigestRecord], known: [Digest: TokenRecord]) throws -> [Digest: TokenRecord]
  {
    guard let keyspace = keyspace(named: .reserved) else { return [:] }
    var records: [Digest: TokenRecord] = Dictionary(minimumCapacity: entries.count)
    for entry in entries {
      records[entry.digest] =
        try known[entry.digest] ?? get(entry.key, in: keyspace).flatMap(TokenRecord.init(decoding:))
    }
    return records
  }

  /// The entries that may hold `TokenRecord`s. Blocks.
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
