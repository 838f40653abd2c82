import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// Connects to a server directly or through the proxy of `https_proxy`, whichever works.
///
/// Many machines set that variable for other programs, and reach their group directly. So the direct way goes first, until the
/// proxy has proved better for a server.
///
/// The proxy is tried too once the direct way has failed or taken 300 ms. If both fail, the direct one decides the
/// error. Members never use a proxy among themselves.
struct ProxyFallback: Sendable {
  private typealias Outcomes = [Way: Result<RPCClient, any Error>]
  private enum Way { case direct, proxy }

  /// The head start of the preferred way.
  private static let stagger: Duration = .milliseconds(300)
  private static let greetingTimeout: Duration = .seconds(10)
  private static let maximumRemembered: Int = 1000
  /// The servers that this process has last reached through the proxy.
  private static let proxied: Mutex<Set<ServerAddress>> = Mutex([])

  let settings: ProxySettings
  let server: ServerAddress
  /// Must end within a timeout of its own.
  let open: @Sendable (HTTPProxy?) async throws -> RPCClient

  func connect() async throws -> RPCClient {
    let outcomes = AsyncCondition<Outcomes>([:])
    let (first, second): (Way, Way) =
      Self.proxied.withLock { $0.contains(server) } ? (.proxy, .direct) : (.direct, .proxy)
    start(first, outcomes)
    let early = try await withDeadline(.now + Self.stagger) {
      try await outcomes.waitUnlessCancelled { $0[first] }
    }
    if case .success(let rpc) = early { return rpc }
    guard second == .direct || !NameResolver.shared.isKnownAsLocal(server.host) else {
      return try await outcomes.waitUnlessCancelled { $0[first] }.get()
    }
    start(second, outcomes)
    return try await outcomes.waitUnlessCancelled { result(of: $0) }.get()
  }

  /// A connection that loses closes when `outcomes` is released.
  private func start(_ way: Way, _ outcomes: AsyncCondition<Outcomes>) {
    Task {
      let result: Result<RPCClient, any Error>
      do { result = .success(way == .direct ? try await open(nil) : try await openTunnel()) } catch {
        result = .failure(error)
      }
      outcomes.update { $0[way] = result }
    }
  }

  private func openTunnel() async throws -> RPCClient {
    guard let proxy = settings.proxy else {
      throw RPCError.unreachable("https_proxy must have the form http://[USER:PASSWORD@]HOST:PORT")
    }
    let rpc = try await open(proxy)
    // Some proxies confirm a tunnel before they have connected.
    guard await rpc.untilGreeted(timeout: Self.greetingTimeout) else {
      throw RPCError.unreachable("no server answers in HTTP/2 without TLS")
    }
    return rpc
  }

  /// - Returns: `nil` while a way may still succeed. If both fail, the direct way decides the kind of error.
  private func result(of outcomes: Outcomes) -> Result<RPCClient, any Error>? {
    switch (outcomes[.direct], outcomes[.proxy]) {
    case (.success(let rpc), _):
      Self.proxied.withLock { _ = $0.remove(server) }
      return .success(rpc)
    case (_, .success(let rpc)):
      Self.proxied.withLock { if $0.count < Self.maximumRemembered { $0.insert(server) } }
      return .success(rpc)
    case (.failure(let direct), .failure(let proxied)):
      guard case RPCError.unreachable(let reason) = direct else { return .failure(direct) }
      let other = if case RPCError.unreachable(let text) = proxied { text } else { "\(proxied)" }
      return .failure(
        RPCError.unreachable("\(reason); through the proxy\(settings.proxy.map { " \($0)" } ?? ""): \(other)")
      )
    default: return nil
    }
  }
}
