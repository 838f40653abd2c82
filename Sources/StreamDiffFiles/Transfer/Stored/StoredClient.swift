import StreamDiffCore

extension PullResult {
  /// This result with the bytes that the storage has delivered.
  package func read(from stored: any StoredKeyspace) -> PullResult {
    var result = self
    result.summary.bytesReceived = stored.bytesFetched
    return result
  }
}

/// Answers a pull from a stored keyspace, by running a server's end of each session in this process.
struct StoredClient: PullClient {
  private let stored: any StoredKeyspace
  private let pool = ReadPool(threads: 2, queued: 64)

  init(_ stored: any StoredKeyspace) { self.stored = stored }

  func close() { pool.stop() }

  var bytesSent: UInt64 { 0 }
  var bytesReceived: UInt64 { stored.bytesFetched }

  func open() {}
  func prepareRead(of keyspace: KeyspaceName) {}
  func kind(of keyspace: KeyspaceName) -> KeyspaceKind { stored.kind }
  func isArchive(_ keyspace: KeyspaceName) async throws -> Bool { try await stored.isArchive() }
  var knownRoot: Digest? { stored.position.root }
  /// Each part of a stored patch is in memory as a whole, which leaves space for one frame.
  var decodesAhead: Bool { false }
  var wasArchive: Bool? { nil }
  var patchedRoots: [Digest] { stored.patchedRoots }

  func publisher(of keyspace: KeyspaceName, version: UInt64) -> String? { stored.publisher }
  func isPublished(_ keyspace: KeyspaceName, by publisher: String) -> Bool { stored.publisher == publisher }
  func hasAdopted(_ root: Digest, in keyspace: KeyspaceName) -> Bool { false }

  // MARK: Entries

  func keys(after key: [UInt8], limit: Int, in keyspace: KeyspaceName) async throws -> [[UInt8]] {
    let content = try await stored.content()
    return try await pool.run {
      var records: [DigestRecord] = []
      try content.readRecords(from: key.isEmpty ? [] : key + [0], to: nil, limit: limit, into: &records)
      return records.map(\.key)
    }
  }

  func entries(after key: [UInt8], limit: Int, in keyspace: KeyspaceName) async throws
    -> [(key: [UInt8], value: [UInt8])]
  {
    let keys = try await keys(after: key, limit: limit, in: keyspace)
    let content = try await stored.content()
    return try await pool.run {
      var entries: [(key: [UInt8], value: [UInt8])] = []
      try content.readValues(of: keys) { entries.append((keys[$0], $1.withUnsafeBytes { Array($0) })) }
      return entries
    }
  }

  func forEachRecord(
    of paths: [[UInt8]], in keyspace: KeyspaceName, _ visit: ([UInt8], DirectoryRecord) -> Void
  ) async throws {
    guard !paths.isEmpty else { return }
    let content = try await stored.content()
    try await pool.run { try content.expect(paths.map(DirectoryKey.record)) }
    for start in stride(from: 0, to: paths.count, by: Self.recordsPerRead) {
      let batch = Array(paths[start...].prefix(Self.recordsPerRead))
      let records = try await pool.run {
        var records: [DirectoryRecord] = []
        try content.readValues(of: batch.map(DirectoryKey.record)) { index, value in
          records.append(
            try DirectoryRecord(decoding: value.withUnsafeBytes { Array($0) }, path: batch[index]))
        }
        return records
      }
      for (path, record) in zip(batch, records) { visit(path, record) }
    }
  }

  private static let recordsPerRead = 64

  // MARK: Sessions

  func withContentAndDeadlines<Value>(
    of keyspace: KeyspaceName, _ handshake: Handshake,
    _ body: (any PullClient, Handshake, DeadlineTable) async throws -> Value
  ) async throws -> Value {
    try await body(self, handshake, try await stored.deadlines())
  }

  func run(_ comparison: ComparisonSession) async throws -> SyncOutcome {
    try await InProcessTransport.call(serving: serve) { try await comparison.run(over: $0, pool: pool) }
  }

  func pull(into sink: some SyncSink, options: ReceiverOptions) async throws -> SyncReport {
    try await InProcessTransport.call(serving: serve) {
      try await SyncSession.runReceiver(sink: sink, over: $0, options: options, pool: pool)
    }
  }

  @Sendable private func serve(_ transport: InProcessTransport) async throws {
    try await StoredSession(stored: stored, transport: transport, pool: pool).run()
  }
}
