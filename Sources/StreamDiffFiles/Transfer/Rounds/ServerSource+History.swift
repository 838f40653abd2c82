package import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// Tells a single pull where its server stands, beside the calls that it makes anyway.
extension ServerSource {
  /// A snapshot is an earlier state that its reader has asked for.
  package var followedKeyspace: KeyspaceName? { client.connection.snapshot == nil ? keyspace : nil }

  /// - Parameter history: continues `trail`, and takes the server's answer.
  /// - Returns: `nil` if the server has not answered. A call on the same connection then fails too, and says why.
  func askPosition(in history: FollowedHistory, continuing trail: HistoryTrail?, on rpc: RPCClient)
    async throws
    -> SourcePosition?
  {
    do { try await history.check(on: rpc.withoutAddedFields) } catch {
      guard ClientFailure(error).reason == .historyLost else { return nil }
      return try await locate(continuing: trail).position
    }
    return history.sourcePosition
  }

  /// The reader of a pull without a tag. Each of its sessions asks for the position at the same time as for its hello.
  func newestReader(for query: SourceQuery) -> VersionReader {
    var reader = VersionReader(client, of: keyspace)
    guard followedKeyspace != nil else { return reader }
    if !client.isPinned { reader.server = client }
    guard query.wantsPosition, query.policy != .hold else { return reader }
    let question = Mutex<Task<SourcePosition?, any Error>?>(nil)
    reader.handshake.checkConnection = { [self] rpc in
      let history = FollowedHistory(of: keyspace, continuing: query.expected)
      let task = Task { try await askPosition(in: history, continuing: query.expected, on: rpc) }
      question.withLock { exchange(&$0, with: task) }?.cancel()
    }
    reader.position = { try await question.withLock { $0 }?.value }
    reader.cancel = { question.withLock { $0 }?.cancel() }
    reader.close = { question.withLock { $0 }?.cancel() }
    return reader
  }
}

extension FollowedHistory {
  /// The latest place that the pull has seen.
  var sourcePosition: SourcePosition? {
    position.map { .server(.init($0.history, index: $0.index), continues: true) }
  }
}
