import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Serves clients that exclude a part of a keyspace (`Hello.exclude` and `Hello.paths`).
extension SyncService {
  /// - Returns: `nil` where the client excludes nothing.
  /// - Throws: `SyncProtocolError` for an invalid pattern, or too many.
  func contentWithoutExcluded(
    _ hello: Hello, of content: ReplicaContent? = nil
  ) async throws -> PartialContent<ReplicaContent>? {
    guard hello.isPartial else { return nil }
    guard hello.role == .receiver || hello.isCompareOnly else {
      throw SyncProtocolError(
        .protocolViolation,
        "exclude from a sender that brings operations: it leaves out by itself what it likes")
    }
    let exclusions = try Exclusions(requestedIn: hello)
    let complete: ReplicaContent
    if let content {
      complete = content
    } else {
      complete = try ReplicaContent(
        try await replica.refreshedView(of: hello.keyspace), keyspace: hello.keyspace)
    }
    return try await PartialContent(
      complete, without: exclusions, isDirectory: complete.keyspace?.kind == .directory, on: pool,
      sharing: filteredTrees)
  }

  /// Runs the session of a client that only compares.
  func compare(
    _ hello: Hello, _ content: some SyncContent, of kind: KeyspaceKind?, expiringOn replica: Replica?,
    _ transport: ServerSyncTransport,
    _ meter: SyncMeter, _ tuning: SessionTuning
  ) async throws {
    try await checkArchive(content, of: kind, hello, transport)
    var options = ReceiverOptions(keyspace: hello.keyspace, kind: kind ?? hello.kind)
    (options.meter, options.tuning) = (meter, tuning)
    options.agreeOnDeadlines(with: hello, expiringOn: replica)
    _ = try await SyncSession.runReceiver(
      sink: ComparedSink(compared: content), over: transport, options: options, pool: pool,
      opening: .hello(hello))
    counters.push.add(1)
  }
}
