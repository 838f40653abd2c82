import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Serves clients that send a `PullRequest`.
extension SyncService {
  /// Prepares the response to a client's request.
  /// - Returns: whether the session is over.
  func answerPullRequest(
    in hello: Hello, from source: ReplicaContent, _ transport: inout ServerSyncTransport,
    _ options: inout SyncOptions
  ) async throws -> Bool {
    guard let request = hello.pullRequest, hello.mark == .zero else { return false }
    let isArchive = try await pool.run { try source.keyspace?.kind == .directory && source.hasTopRecord() }
    transport.pullResponse = PullResponse(isArchive: isArchive)
    options.pullRequest = request
    return false
  }
}
