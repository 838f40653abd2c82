package import StreamDiffCore
public import StreamDiffTransport
import StreamDiffWire

/// Runs sessions with a server: opens the call, drives it, and checks how it ended.
public struct SyncClient: ComparedReceiver {
  /// Attempts without progress on one connection, where bytes were damaged on the way or a session is no longer known.
  /// Only what is missing travels again.
  public static let attempts = 3

  private static let path = "/streamdiff.v1.StreamDiff/Sync"
  private let client: RPCClient
  private let pool: ReadPool
  /// Refuses a server that serves another version than the caller has to get.
  var checkVersion: (@Sendable (UInt64?) async throws -> Void)?

  /// - Parameter pool: reads the source, off the event loops.
  public init(_ client: RPCClient, pool: ReadPool) { (self.client, self.pool) = (client, pool) }

  /// Makes the server's keyspace equal to `source`.
  /// - Throws: `RPCError`, `SyncProtocolError`, `SyncLocalError`, or what the source throws.
  package func push(_ source: some SyncSource, options: SenderOptions) async throws -> SyncReport {
    let claim = try await pool.run { try ArchiveClaim(sending: source, as: options.kind) }
    var options = options
    options.greetsFirst = true
    return try await retrying(options.common, claim) { [options] transport in
      // An earlier connection may have completed the draft, which the hello would then publish.
      if options.resumeState.writesDraft { try await options.beforeSeal?() }
      return try await SyncSession.runSender(source: source, over: transport, options: options, pool: pool)
    }
  }

  package func run(_ comparison: ComparisonSession) async throws -> SyncOutcome {
    let options = comparison.options
    var claim = ArchiveClaim.either
    if options.rules.order == .contentFirst {
      // It previews a push, so the server must refuse what it would refuse to that.
      claim = try await pool.run { try ArchiveClaim(sending: comparison.source, as: options.kind) }
    }
    var greeting = comparison
    greeting.options.greetsFirst = true
    return try await retrying(options.common, claim) { [greeting] transport in
      SyncReport(outcome: try await greeting.run(over: transport, pool: pool))
    }.outcome
  }

  /// Makes `sink` equal to the server's keyspace.
  /// - Throws: `RPCError`, `SyncProtocolError`, `SyncLocalError`, or what the sink throws.
  package func pull(into sink: some SyncSink, options: ReceiverOptions) async throws -> SyncReport {
    try await retrying(options.common, .either) { transport in
      try await SyncSession.runReceiver(sink: sink, over: transport, options: options, pool: pool)
    }
  }

  /// Asks for the turn of a session that found another writer.
  /// - Returns: whether it may write the keyspace now. Takes a second at most.
  package func awaitTurn(_ options: SenderOptions) async throws -> Bool {
    var hello = Hello(role: .sender, keyspace: options.keyspace)
    (hello.session, hello.awaitsTurn) = (options.session, true)
    // The server then checks the role for the move too.
    if options.publish?.movesTag == true { hello.publish = options.publish }
    let stream = try await client.open(Self.path)
    do {
      return try await IdleTimeout.run(on: stream) {
        try await stream.send(SyncMessage.hello(hello).encode())
        stream.halfClose()
        _ = try await stream.next()
        return true
      }
    } catch let error as RPCError where error.sessionEnd == .busy {
      return false
    }
  }

  /// Sends a `Hello.baseQuestion`.
  /// - Returns: the answer, which is empty or incomplete if the server has declined.
  func ask(_ question: [UInt8], about keyspace: KeyspaceName) async throws -> [UInt8] {
    var hello = Hello(role: .sender, keyspace: keyspace)
    (hello.awaitsTurn, hello.baseQuestion) = (true, question)
    let stream = try await client.open(Self.path)
    defer { stream.cancel() }
    return try await IdleTimeout.run(on: stream) {
      try await stream.send(SyncMessage.hello(hello).encode())
      stream.halfClose()
      var answer: [UInt8] = []
      while let bytes = try await stream.next(), answer.count <= 4 * Limits.messageBytes,
        case .rootPatch(let part) = try SyncMessage(arriving: bytes)
      {
        answer += try PackedReader(compressed: part).rest
      }
      return answer
    }
  }

  /// Runs a session again after damage on the way, and as a new one after the server has forgotten it: a comparison finds
  /// what is missing, whatever was applied before.
  private func retrying(
    _ options: SyncOptions, _ claim: ArchiveClaim, _ run: (ClientSyncTransport) async throws -> SyncReport
  ) async throws -> SyncReport {
    let state = options.resumeState
    var (failures, progress) = (0, state.progress)
    while true {
      let before: UInt64 = state.progress
      do {
        return try await attempt(options, claim, run)
      } catch {
        let isExpired = (error as? RPCError)?.sessionEnd == .expired
        guard isExpired || Self.isDamage(error) else { throw error }
        if (error as? RPCError)?.status.reason == .storedDamage {
          state.metStoredDamage(progressBefore: before)
        }
        if state.progress > progress { (failures, progress) = (0, state.progress) }
        failures += 1
        guard failures < Self.attempts else { throw error }
        if isExpired { state.restart(as: .random()) } else { state.verificationFailed() }
      }
    }
  }

  private func attempt(
    _ options: SyncOptions, _ claim: ArchiveClaim, _ run: (ClientSyncTransport) async throws -> SyncReport
  ) async throws -> SyncReport {
    let stream = try await client.open(Self.path, metadata: claim.added(to: StreamHeartbeat.metadata))
    let meter = options.meter
    var transport = ClientSyncTransport(stream, meter: meter)
    transport.checkVersion = checkVersion
    let heartbeat = StreamHeartbeat.begin(on: stream)
    defer { heartbeat.cancel() }
    do {
      let report = try await IdleTimeout.run(
        on: stream, progress: { meter.progress }, isBusy: { [pool] in pool.isBusy || FileThreads.isBusy }
      ) { [transport] in try await run(transport) }
      if report.hasLeft { stream.cancel() }
      return report
    } catch {
      stream.cancel()
      throw error
    }
  }

  private static func isDamage(_ error: any Error) -> Bool {
    switch error {
    case let error as SyncProtocolError: error.code == .dataLoss
    case let error as RPCError: error.status.code == .dataLoss || error.hasInvalidPrefix
    default: false
    }
  }
}
