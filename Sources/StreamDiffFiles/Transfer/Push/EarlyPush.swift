import StreamDiffCore

/// Sends a directory to a missing or empty keyspace while it is still being scanned.
///
/// The session has no root and no comparison: it puts each entry in key order, and is sealed only when the scan is
/// complete. If anything intervenes, such as a changed file or a lost connection, `PushAttempt` continues the same
/// session with an ordinary comparison.
///
/// An atomic push fills a draft in this way. `PushAttempt` then always continues the session, to publish the draft by its root.
///
/// It sends the bytes that the scan has read (`ScanBlocks`), so the scan keeps pace with the session.
///
/// It first asks with a read whether the keyspace is empty, because opening a session would take the writer's turn. The
/// server cannot tell without a root whether the push is complete, so the client checks the sealed root itself. The
/// price is that a failed scan leaves an unfinished push or a draft.
final class EarlyPush: Sendable {
  private enum Verdict {
    /// The scan has read every entry, and the push sends its result.
    case complete
    case abandoned
  }

  private struct State {
    /// `nil` until a scan has begun that is worth a session.
    var blocks: ScanBlocks?
    /// Until `run` takes it.
    var source: GrowingSource?
    var connection: Result<Void, ClientFailure>?
    /// Set when the server has accepted the session.
    var cursor: GrowingSource.Cursor?
    /// `nil` while the scan runs.
    var verdict: Verdict?
    var result: Result<SyncReport?, ClientFailure>?
  }

  /// A scan that reads less is over about as soon as a nearby server has responded.
  private static let minimumBytes: UInt64 = 8 << 20

  let log = PlanSummary(.directory)
  let options: SenderOptions
  private let client: any PushClient
  private let accepts: @Sendable (KeyspaceName) async throws -> Bool
  private let release: PendingRelease?
  private let state = AsyncCondition(State())

  /// - Returns: `nil` for a push that must know its whole source before it writes.
  init?(
    _ push: PushOptions, for purpose: PushPurpose, format: SourceFormat, session: SenderOptions,
    client: any PushClient
  ) {
    // An archive's records depend on hard links anywhere in the tree.
    // Without deletions, the files of a release that is switched out during the scan would stay.
    guard let accepts = client.acceptsEarlyPush, format == .automatic, !push.isDryRun,
      push.isAtomic || push.ifRoot == .any && push.tag == nil && push.message == nil,
      push.deletions != .none, purpose.series == nil, push.base == nil
    else { return nil }
    self.client = client
    self.accepts = accepts
    release = purpose.release
    var options = session.reporting(to: log, SyncMeter(), onChange: push.onChange)
    if push.isAtomic { options.publish = push.publishRequest(for: nil, deletions: push.deletions) }
    self.options = options
  }

  /// Whether a source is of the kind and size for which an early push begins, if the scan cache lacks its files.
  static func mayHaveSent(_ local: LocalSource) -> Bool {
    if case .directory = local { local.bytes >= minimumBytes } else { false }
  }

  // MARK: The scan's side

  /// Takes a scan that is about to read files.
  func scanBegins(_ source: GrowingSource) {
    guard source.files.bytesToRead >= Self.minimumBytes else { return }
    state.update { state in
      guard state.verdict == nil else { return }
      source.files.blocks.request()
      (state.blocks, state.source) = (source.files.blocks, source)
    }
  }

  /// See `ScanBlocks.waited`.
  var scanWait: Duration { state.withLock { $0.blocks }?.waited ?? .zero }

  /// Ends the session without a seal, because the scan's result is not going to be pushed.
  func abandon() { state.update { $0.verdict = .abandoned } }

  /// - Returns: whether a session may have begun. Otherwise none will.
  func scanEnded(with local: LocalSource) -> Bool {
    state.update { state in
      state.verdict =
        state.verdict ?? (local.unread.isEmpty && local.vanished.isEmpty ? .complete : .abandoned)
      return state.blocks != nil
    }
  }

  /// Waits for the attempt to connect, so that the push does not wait for an unreachable server twice.
  func waitForConnection() async throws {
    try await state.waitUnlessCancelled { $0.connection }.get()
  }

  /// Waits for the end of the session.
  /// - Returns: `nil` unless it was sealed with this root, and has nothing to publish. Then an ordinary session has to follow.
  func report(sealing root: Digest) async throws -> SyncReport? {
    let report = try await state.waitUnlessCancelled { $0.result }.get()
    guard options.publish == nil, case .sealed(let position, _, _) = report?.outcome,
      position.content.root == root
    else {
      return nil
    }
    return report
  }

  /// Whether the server has accepted the session, so that entries may have been sent.
  var hasFoundEmptyKeyspace: Bool { state.withLock { $0.cursor != nil } }

  // MARK: The session's side

  /// Runs beside the scan.
  func run() async {
    let result: Result<SyncReport?, ClientFailure>
    do {
      let report = try await send()
      result = .success(report)
    } catch {
      let failure = ClientFailure(error)
      // The ordinary session finds a refusal again, in its usual order and words. A server that is unreachable during
      // the scan may be back at its end.
      let isFinal = state.withLock {
        failure.isTransient ? $0.verdict == .complete : $0.verdict != .abandoned && $0.cursor != nil
      }
      result = isFinal && failure.reason != .sourceChanged ? .failure(failure) : .success(nil)
    }
    state.update { $0.result = result }
  }

  private func send() async throws -> SyncReport? {
    let source = try await state.waitUnlessCancelled {
      $0.source != nil || $0.verdict != nil ? .some($0.source.take()) : nil
    }
    guard let source else { return nil }
    defer { source.files.blocks.close() }
    guard try await release?.baseline().hasVersion != true else { return nil }
    do { try await client.open() } catch {
      // A server that was down during a long scan may be back at its end.
      state.update { $0.connection = $0.verdict == nil ? .success(()) : .failure(error) }
      return nil
    }
    state.update { $0.connection = .success(()) }
    let isAccepted = try? await run(until: { $0.verdict != nil }) {
      try await self.accepts(self.options.keyspace)
    }
    guard isAccepted == true else { return nil }
    // Only a push that knows all its files sends each of their copies once.
    let hasCopies = await FileThreads.run {
      EqualFiles.areSignificant(among: source.files.found, in: source.location)
    }
    guard !hasCopies else { return nil }
    var session = options
    session.feed = OperationFeed(
      willConnect: { [self] in try checkIsFirstConnection() },
      next: { [self] in try await nextOperations(of: source) })
    return try await run(until: { $0.verdict == .abandoned }) { [client, session] in
      try await client.push(source, options: session)
    }
  }

  /// Only a comparison can tell what has arrived over a connection that broke.
  private func checkIsFirstConnection() throws {
    try state.update { state in
      guard state.cursor != nil else { return }
      state.verdict = .abandoned
      throw CancellationError()
    }
  }

  private func nextOperations(of source: GrowingSource) async throws -> [PlannedOperation]? {
    // Taken out, so that its set of pieces is not copied.
    var cursor = state.withLock {
      exchange(&$0.cursor, with: GrowingSource.Cursor()) ?? GrowingSource.Cursor()
    }
    let operations = try await source.nextOperations(from: &cursor)
    state.withLock { $0.cursor = cursor }
    // The seal removes the mark of an unfinished push.
    if operations == nil { try await state.waitUnlessCancelled { $0.verdict == .complete ? () : nil } }
    return operations
  }

  /// Runs `body`, and cancels it when `condition` holds.
  private func run<Value: Sendable>(
    until condition: @escaping @Sendable (State) -> Bool, _ body: @escaping @Sendable () async throws -> Value
  ) async throws -> Value? {
    try await withThrowingTaskGroup(of: Value?.self) { [state] group in
      defer { group.cancelAll() }
      group.addTask { try await body() }
      group.addTask {
        try await state.waitUnlessCancelled { condition($0) ? () : nil }
        return nil
      }
      return try await group.next() ?? nil
    }
  }
}
