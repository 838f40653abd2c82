import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Testing
@testable import FilesSupport

/// A replica's connections to its peers, with a server of its own, and what they told the replica.
final class PeerFixture: Sendable {
  struct Events: Sendable {
    var messages: [Message] = []
    var hellos: [PeerHello] = []
    var refusals: [PeerRefusal] = []
    var promises: [Promise] = []
    /// Appends whose entries a connection has taken.
    var delivered = 0
  }

  typealias Judge = @Sendable (PeerHello) throws(PeerRefusal) -> Bool

  /// The clock of all replicas.
  static let start = ContinuousClock.now

  let hello: PeerHello
  let network: PeerNetwork
  let events: Shared<Events>
  /// Whether the replica has no room for appends.
  let isFull: Shared<Bool>
  private let server: RPCServer

  private init(
    _ hello: PeerHello, _ network: PeerNetwork, _ server: RPCServer, _ events: Shared<Events>,
    _ isFull: Shared<Bool>
  ) {
    (self.hello, self.network, self.server) = (hello, network, server)
    (self.events, self.isFull) = (events, isFull)
  }

  /// Starts a replica that knows nobody yet.
  static func start(
    _ node: UInt64, directory: UInt64? = nil, process: UInt64 = 1, limits: RPCLimits = RPCLimits(),
    admit: @escaping Judge = { _ in true }
  ) async throws -> PeerFixture {
    let hello = PeerHello(
      node: NodeID(node), directory: DirectoryID(high: 0, low: directory ?? node), process: process,
      group: nil, peers: [], held: .none)
    return try await start(hello, limits: limits, admit: admit)
  }

  static func start(
    _ hello: PeerHello, limits: RPCLimits = RPCLimits(), admit: @escaping Judge = { _ in true }
  ) async throws -> PeerFixture {
    let (events, isFull) = (Shared(Events()), Shared(false))
    let handlers = PeerHandlers(
      ownHello: { hello },
      admit: { hello throws(PeerRefusal) in
        events.change { $0.hellos.append(hello) }
        return try admit(hello)
      },
      refused: { refusal, _ in events.change { $0.refusals.append(refusal) } },
      deliver: { message, _ in events.change { $0.messages.append(message) } },
      waitForRoom: {
        while isFull.value, !Task.isCancelled { try? await Task.sleep(for: .milliseconds(1)) }
      },
      ownPromise: { Promise(term: Term(hello.node.rawValue), through: .zero) },
      promised: { promise, _ in events.change { $0.promises.append(promise) } },
      delivered: { _ in events.change { $0.delivered += 1 } })
    let network = PeerNetwork(
      node: hello.node, handlers: handlers, start: Self.start, dialer: Dialer(allowsCleartext: true))
    let server = try await RPCServer.bind(host: "127.0.0.1", port: 0, router: network.router, limits: limits)
    return PeerFixture(hello, network, server, events, isFull)
  }

  var node: NodeID { hello.node }
  var address: PeerAddress { PeerAddress(node: node, address: "127.0.0.1:\(server.port)") }
  var port: Int { server.port }
  var messages: [Message] { events.value.messages }

  func isConnected(to peer: PeerFixture) -> Bool {
    let links = network.status.filter { $0.node == peer.node }
    return links.count == 2 && links.allSatisfy { $0.connectedSince != nil }
  }

  func send(_ messages: [Message], to peer: PeerFixture) {
    network.send(messages.map { Envelope(to: peer.node, $0) })
  }

  func stop() async {
    await network.stop()
    await server.drain(grace: .zero)
  }
}

/// Tells replicas of each other, and stops them in the end.
func withPeers(_ peers: [PeerFixture], _ body: () async throws -> Void) async throws {
  for peer in peers { peer.network.setPeers(peers.map(\.address)) }
  let result: Result<Void, any Error>
  do { result = .success(try await body()) } catch { result = .failure(error) }
  for peer in peers { await peer.stop() }
  try result.get()
}

func untilConnected(_ peers: [PeerFixture]) async throws {
  try await eventually("all replicas are connected") {
    peers.allSatisfy { one in peers.allSatisfy { $0.node == one.node || one.isConnected(to: $0) } }
  }
}
