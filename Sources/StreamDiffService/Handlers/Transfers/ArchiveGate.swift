import StreamDiffCore

/// Keeps older clients out of archives, and keeps archives and ordinary directory keyspaces from turning into each other.
extension SyncService {
  func checkArchive(
    _ content: any SyncContent, of kind: KeyspaceKind?, _ hello: Hello, _ transport: ServerSyncTransport
  ) async throws {
    // A repair copies entries without interpreting them.
    guard kind == .directory, hello.role == .sender || hello.mark == .zero else { return }
    let claim = transport.archiveClaim
    try await pool.run { try ArchiveClaim.check(claim, hello, against: content) }
    // An older member would not protect the archive if it became the leader.
    if claim == .yes, hello.role == .sender, !hello.isCompareOnly { try await replica.require(.control) }
  }
}

/// Checks the content once the session is the keyspace's only writer, and before its first operation.
struct CheckedSink: SyncSink {
  let sink: ReplicaSink
  let check: @Sendable (any SyncContent) async throws -> Void

  func open(for sender: Hello?) async throws -> SinkOpening {
    let opening = try await sink.open(for: sender)
    try await check(opening.content)
    return opening
  }

  func content() async throws -> any SyncContent { try await sink.content() }
  func apply(_ run: OperationRun, done: @escaping ReplicaSink.Done) async throws {
    try await sink.apply(run, done: done)
  }
  func seal() async throws -> any SyncContent { try await sink.seal() }
}
