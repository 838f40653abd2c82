import StreamDiffCore

extension [StayingLog] {
  /// Why a pull must not begin: the keyspace has the database of a log, and nothing that replaces the log.
  ///
  /// This also holds if the database file is equal to the keyspace's, because the log changes what SQLite reads.
  func refusal(ofPulling keyspace: KeyspaceName, from client: any PullClient) async throws -> ClientFailure? {
    var names: [String] = []
    for log in self {
      guard try await client.hasEntry(log.database, in: keyspace) else { continue }
      if let path = log.replaceablePath, try await client.hasEntry(path, in: keyspace) { continue }
      names.append(log.name)
    }
    guard !names.isEmpty else { return nil }
    let logs = NameList.text(Swift.Array(names.prefix(NameList.maximumPaths)), of: names.count)
    return ClientFailure(
      .refused,
      "nothing was changed, because SQLite would apply \(logs) to the pulled database: \(StayingLog.remedy)")
  }
}
