import NIOCore
public import StreamDiffCore
import StreamDiffTransport
package import StreamDiffWire

extension StreamDiffClient {
  /// A machine sends a PING only after it has missed three heartbeats. An earlier timer would wake it between any two of them.
  private static let fleetSilence: Duration = .milliseconds(3250)

  /// Passes the changes of keys with `prefix` to `visit`, in index order, until the task is cancelled or `visit` throws.
  ///
  /// The first update has no events and gives the starting index. From then on the watch reconnects for as long as it takes,
  /// and resumes without a gap. A watcher that resumes or reads slowly gets collapsed updates.
  ///
  /// In a keyspace with the channel `stable`, it reports what each move of that channel changes; for a directory, only the
  /// records of the paths. `newest.watch` reports each new version instead.
  /// - Parameter index: the index of a scan or of an earlier update; `nil` starts now.
  /// - Throws: the reason `.historyLost` if the caller has to scan again, or `.keyspaceDropped`.
  public nonisolated(nonsending) func watch(
    prefix: [UInt8] = [], in keyspace: KeyspaceName = .default, after index: LogIndex? = nil,
    keysOnly: Bool = false, _ visit: nonisolated(nonsending) (WatchUpdate) async throws -> Void
  ) async throws(ClientFailure) {
    try await watch(prefix: prefix, in: keyspace, after: index, history: nil, keysOnly: keysOnly, visit)
  }

  /// Watches after an index that belongs to `history`. A server that was restored or rolled back to before that index refuses.
  /// - Parameter history: of the page or the update that `index` came from. It has no effect without an index.
  /// - Throws: the reason `.historyLost` if the caller has to scan again, or `.keyspaceDropped`.
  public nonisolated(nonsending) func watch(
    prefix: [UInt8] = [], in keyspace: KeyspaceName = .default, after index: LogIndex?, history: HistoryID?,
    keysOnly: Bool = false, _ visit: nonisolated(nonsending) (WatchUpdate) async throws -> Void
  ) async throws(ClientFailure) {
    try await watch(
      hasChosenVersion ? .newest : .unnamed, prefix: prefix, in: keyspace, after: index, history: history,
      keysOnly: keysOnly, warn: { _ in }, visit)
  }

  /// - Parameter spread: the watch reconnects at a random moment within this time after it has lost its server.
  ///   It then belongs to a fleet, and also adapts its keepalive to the server's pace. `visit` then runs on an event
  ///   loop, and must not block.
  package nonisolated(nonsending) func watch(
    _ start: WatchRequest, spread: Duration = .zero, warn: (String) -> Void = { _ in },
    _ visit: nonisolated(nonsending) (WatchUpdate) async throws -> Void
  ) async throws(ClientFailure) {
    var request = start
    var hasBegun = false
    var outages = OutageReports()
    var backoff = Backoff.resume
    while true {
      var isVisiting = false
      var delay = Duration.zero
      do {
        let (stream, first) = try await openWatch(request)
        defer { stream.cancel() }
        hasBegun = true
        outages.connected(warn)
        backoff.reset()
        delay = spread * Double.random(in: 0..<1)
        var update = first
        let opened = ContinuousClock.now
        var pace = WatchPace(now: .zero)
        var silence: Duration?
        defer { if silence != nil { stream.link.expectSilence(nil) } }
        let isQuiet: Bool = request.interval != nil
        if isQuiet { stream.link.addQuietCalls(1) }
        defer { if isQuiet { stream.link.addQuietCalls(-1) } }
        var learned: Duration?
        // On the connection's loop, a heartbeat wakes one thread instead of three.
        try await withTaskExecutorPreference(spread > .zero ? stream.link.executor : nil) {
          while true {
            let expected = update.interval.map { max(WatchPace.silence(at: $0), learned ?? .zero) } ?? learned
            if exchange(&silence, with: expected) != expected { stream.link.expectSilence(expected) }
            isVisiting = true
            try Task.checkCancellation()
            try await visit(update)
            isVisiting = false
            request.advance(past: update)
            update = try await Self.nextUpdate(of: stream)
            // Only a fleet makes a server slow. Other watchers would count the time that `visit` takes.
            if spread > .zero {
              learned = max(pace.updated(now: opened.duration(to: .now)) ?? .zero, Self.fleetSilence)
            }
          }
        }
      } catch {
        if isVisiting { throw ClientFailure(error) }
        guard Task.isCancelled || hasBegun && Self.canResume(after: error) else {
          throw Self.watchFailure(error)
        }
        outages.lost(ClientFailure(error), warn)
      }
      do { try await Task.sleep(for: max(delay, backoff.next())) } catch { throw ClientFailure(error) }
    }
  }

  private func openWatch(_ request: WatchRequest) async throws -> (ClientStream, WatchUpdate) {
    // A member that was just repaired has no history. Another one may have it.
    var alternatives = connection.servers.count - 1
    func classify(_ error: any Error) -> ServerFailure? {
      guard case RPCError.status(let status, _) = error, status.code == .outOfRange else {
        return ServerFailure(error)
      }
      // No member of a successor has the former group's history, and the others may be frozen.
      if let group = request.group, groupMemory?.known.successor(of: group) != nil { return nil }
      alternatives -= 1
      return alternatives >= 0 ? .unavailable : nil
    }
    return try await connection.run(classify: classify) { try await Self.openWatch(request, on: $0) }
  }

  package static func openWatch(_ request: WatchRequest, on rpc: RPCClient) async throws -> (
    ClientStream, WatchUpdate
  ) {
    // A server refuses to watch an earlier version.
    let stream = try await rpc.withoutAddedFields.open(path("KeyValue/Watch"))
    // If the call has already ended, `next` throws the reason.
    try? await stream.sendLast(request.encode())
    return (stream, try await IdleTimeout.run(on: stream) { try await nextUpdate(of: stream) })
  }

  /// Has no timeout, because computing a net effect may take long. The connection's keepalive detects a lost server.
  private static func nextUpdate(of stream: ClientStream) async throws -> WatchUpdate {
    guard let bytes = try await stream.next() else { throw RPCError.lost("the server ended the watch") }
    return try WatchUpdate(decoding: bytes)
  }

  /// The library's watch has no way to warn its caller, so a watch reports damaged data instead of trying again.
  private static func canResume(after error: any Error) -> Bool {
    let failure = ClientFailure(error)
    return failure.isResumable && failure.kind != .verification
  }

  private static func watchFailure(_ error: any Error) -> ClientFailure {
    let failure = ClientFailure(error)
    guard case RPCError.status(let status, _) = error else { return failure }
    switch status.code {
    case .outOfRange: return ClientFailure(.failed, failure.detail, reason: .historyLost)
    case .notFound: return ClientFailure(.failed, failure.detail, reason: .keyspaceDropped)
    default: return failure
    }
  }
}
