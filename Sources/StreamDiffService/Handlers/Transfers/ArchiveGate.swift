import StreamDiffCore

/// Keeps clients without an `ArchiveClaim` out of archives, and keeps archives and ordinary directory keyspaces from turning into each other.
extension SyncService {
  func checkArchive(
    _ content: any SyncContent, of kind: KeyspaceKind?, _ hello: Hello, _ transport: ServerSyncTransport
  ) async throws {
    // A repair copies entries without interpreting them.
    guard kind == .directory, hello.role == .sender || hello.mark == .zero else { return }
    let claim = transport.archiveClaim
    // Such a client reads both kinds.
    if claim == .either, hello.role == .receiver || hello.isCompareOnly { return }
    try await pool.run { try ArchiveClaim.check(claim, hello, against: content) }
  }
}
