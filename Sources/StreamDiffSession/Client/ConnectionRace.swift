import NIOCore
import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// Connects to the first of several servers that responds, with staggered starts as in RFC 8305.
///
/// A connection attempt that loses goes on, and a later race takes it up. Otherwise a nearby follower would always win
/// against the distant leader that it names.
final class ConnectionRace: Sendable {
  /// The head start that each server has over the next.
  private static let stagger = Duration.milliseconds(250)
  /// The head start that the client's own servers have over fallbacks. A distant server must not lose to the nearby rest of the
  /// group that it has replaced. A client that has lost its connection waits half as long.
  private static let fallbackDelay = Duration.seconds(2)
  /// How often the other servers are tried again while the preferred one does not answer. One of them may be about to start.
  private static let retryInterval = Duration.seconds(1)
  /// How long the result of an attempt that has lost waits for the next race. Nothing checks such a connection, so an older one
  /// would win at once although its server has frozen since, and cost a keepalive timeout.
  private static let spareTime = Duration.seconds(3)

  private typealias Dial = AsyncCondition<Result<RPCClient, any Error>?>
  private let dials = Mutex<[ServerAddress: Dial]>([:])
  private let connect: @Sendable (ServerAddress) async throws -> RPCClient

  /// - Parameter connect: must end within a timeout of its own.
  init(connect: @escaping @Sendable (ServerAddress) async throws -> RPCClient) { self.connect = connect }

  /// - Throws: why `preferred` cannot be reached, as soon as that is known.
  func run(
    _ preferred: ServerAddress, or others: [ServerAddress], fallbacks: [ServerAddress] = [],
    isReconnecting: Bool = false
  ) async throws -> (server: ServerAddress, rpc: RPCClient) {
    try await withThrowingTaskGroup(of: (server: ServerAddress, rpc: RPCClient).self) { group in
      defer { group.cancelAll() }
      group.addTask { (preferred, try await self.connection(to: preferred)) }
      let prefersFallback = fallbacks.contains(preferred)
      for (position, server) in others.enumerated() {
        group.addTask {
          (server, try await self.connection(to: server, retryingAfter: Self.stagger * (position + 1)))
        }
      }
      let headStart = isReconnecting ? Self.fallbackDelay / 2 : Self.fallbackDelay
      let delay = prefersFallback ? Self.stagger : headStart
      for (position, server) in fallbacks.filter({ $0 != preferred }).enumerated() {
        let start = delay + Self.stagger * (others.count + position)
        group.addTask { (server, try await self.connection(to: server, retryingAfter: start)) }
      }
      for try await winner in group { return winner }
      preconditionFailure("the preferred server neither connected nor failed")
    }
  }

  /// Releases the connections that lost, which closes them.
  func abandon() { dials.withLock { $0.removeAll() } }

  /// - Throws: only if the task is cancelled.
  private func connection(to server: ServerAddress, retryingAfter start: Duration) async throws -> RPCClient {
    try await Task.sleep(for: start)
    while true {
      if let rpc = try? await connection(to: server) { return rpc }
      try await Task.sleep(for: Self.retryInterval)
    }
  }

  private func connection(to server: ServerAddress) async throws -> RPCClient {
    let dial = dials.withLock { dials in
      if let running = dials[server] { return running }
      let dial = Dial(nil)
      dials[server] = dial
      // The references are weak, because a connection closes only when nothing holds it.
      Task { [connect, weak self, weak dial] in
        do {
          let rpc = try await connect(server)
          dial?.update { $0 = .success(rpc) }
        } catch {
          dial?.update { $0 = .failure(error) }
        }
        try? await Task.sleep(for: Self.spareTime)
        if let dial { self?.forget(dial, to: server) }
      }
      return dial
    }
    let result: Result<RPCClient, any Error> = try await dial.waitUnlessCancelled { $0 }
    forget(dial, to: server)
    return try result.get()
  }

  private func forget(_ dial: Dial, to server: ServerAddress) {
    dials.withLock { if $0[server] === dial { $0[server] = nil } }
  }
}

extension RPCLimits {
  /// - Parameter hasAlternative: whether another server could take over. The client then notices sooner that its own has gone.
  static func ofClient(hasAlternative: Bool) -> RPCLimits {
    var limits = RPCLimits()
    limits.keepaliveInterval = .seconds(hasAlternative ? 1 : 5)
    limits.keepaliveTimeout = .seconds(hasAlternative ? 4 : 10)
    return limits
  }
}
