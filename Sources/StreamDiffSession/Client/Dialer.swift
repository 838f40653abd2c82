import Glibc
import Logging
package import NIOCore
import NIOPosix
import StreamDiffCore
package import StreamDiffTransport

/// Opens every outgoing connection of a client or a replica, so that one security policy covers all of them.
package struct Dialer: Sendable {
  /// The time for a TCP connection. It is the same where other servers could take over: those get attempts of their own.
  package static let connectTimeout: Duration = .seconds(10)
  /// How often a member starts another attempt at a machine that has not answered.
  private static let redialInterval: Duration = .seconds(2)

  /// Whether unencrypted connections to other machines are allowed.
  private let allowsCleartext: Bool
  /// `nil` for cleartext.
  package let tls: TLSCredentials?
  package let loops: any EventLoopGroup
  /// Only a client's dialer has them, so that members never talk through a proxy.
  private var proxies: ProxySettings?
  /// Only a client's dialer has one. Without it, the connections reach a superseded group too.
  package var memory: GroupMemory?

  package init(
    allowsCleartext: Bool, tls: TLSCredentials? = nil,
    loops: any EventLoopGroup = MultiThreadedEventLoopGroup.singleton
  ) {
    self.allowsCleartext = allowsCleartext
    self.tls = tls
    self.loops = loops
  }

  /// Makes a client's dialer, with a `GroupMemory`, and reads its TLS files if it has any.
  package init(allowsCleartext: Bool, files: TLSFiles?) throws(ClientFailure) {
    let silent = Logger(label: "streamdiff.client") { _ in SwiftLogNoOpLogHandler() }
    let tls: TLSCredentials?
    do {
      tls = try files.map { try TLSCredentials.load($0, isServer: false, logger: silent) }
    } catch {
      throw ClientFailure(error)
    }
    self.init(allowsCleartext: allowsCleartext, tls: tls)
    proxies = ProxySettings { getenv($0).map { String(cString: $0) } }
    memory = GroupMemory(from: GroupStore(authorities: tls?.authorityDigests ?? []))
  }

  /// - Throws: `.refused` if the policy forbids a connection to `server`.
  package func check(_ server: ServerAddress) throws(ClientFailure) {
    guard !allowsCleartext, !server.isLoopback, tls?.files.mode != .required else { return }
    throw ClientFailure(
      .refused,
      "\(server) is another machine, and the connection would not be encrypted: --insecure allows it, or require TLS (see `streamdiff certs`)"
    )
  }

  /// - Parameter redials: whether to notice within seconds that a machine is back. The call can then be cancelled.
  /// - Parameter awaitsAcceptance: see `RPCClient.connect`. A connection through a proxy always waits.
  /// - Throws: as `check` does, `TLSError` if one side refuses the other, or `RPCError.unreachable`.
  package func connect(
    to server: ServerAddress, limits: RPCLimits = RPCLimits(), timeout: Duration = Dialer.connectTimeout,
    isControl: Bool = false, handshakes: Int = 1, redials: Bool = false, awaitsAcceptance: Bool = true
  ) async throws -> RPCClient {
    try check(server)
    @Sendable func open(through proxy: HTTPProxy?) async throws -> RPCClient {
      let rpc = try await RPCClient.connect(
        host: server.host, port: server.port, tls: tls, limits: limits, connectTimeout: timeout, group: loops,
        isControl: isControl, proxy: proxy, handshakes: handshakes,
        redialInterval: redials ? Self.redialInterval : nil,
        awaitsAcceptance: awaitsAcceptance || proxy != nil)
      memory?.listen(to: rpc)
      return rpc
    }
    guard let proxies, proxies.applies(to: server.host, port: server.port) else {
      return try await open(through: nil)
    }
    return try await ProxyFallback(settings: proxies, server: server, open: open).connect()
  }
}

extension Dialer {
  /// How long the first connection to a client's only address has before a second one joins it.
  private static let secondAttemptDelay: Duration = .seconds(4)

  /// Connects to an address that may be a load balancer's. Until that has noticed a failed member, it passes on connections that
  /// close or stay silent.
  func connect(toOnly server: ServerAddress, limits: RPCLimits, awaitsAcceptance: Bool) async throws
    -> RPCClient
  {
    let outcome = AsyncCondition<Result<RPCClient, any Error>?>(nil)
    let attempts = [true, false].map { isFirst in
      Task {
        do {
          if !isFirst { try await Task.sleep(for: Self.secondAttemptDelay) }
          let rpc = try await connect(
            to: server, limits: limits, handshakes: 4, awaitsAcceptance: awaitsAcceptance)
          outcome.update { $0 = $0 ?? .success(rpc) }
        } catch {
          if isFirst { outcome.update { $0 = $0 ?? .failure(error) } }
        }
      }
    }
    defer { for attempt in attempts { attempt.cancel() } }
    return try await outcome.waitUnlessCancelled { $0 }.get()
  }
}
