import StreamDiffFiles
import Synchronization

/// Sends each command to the primary of its key, and follows a cluster's redirections.
final class RedisRouter: Sendable {
  /// Runs before commands are sent on a connection, and throws to prevent that.
  typealias Admission = @Sendable (RedisConnection) async throws -> Void

  private struct State {
    var connections: [ServerAddress: SharedConnection<RedisConnection>] = [:]
    var map: SlotMap?
    var isMapStale = false
    /// When the Sentinels are asked again.
    var mapExpiry = ContinuousClock.now
    var name: String?
    var isClosed = false
  }

  private struct Routed {
    let index: Int
    /// The target of an ASK redirection.
    var importer: ServerAddress?
  }

  private struct Round {
    var replies: [(index: Int, reply: RedisReply)] = []
    var redirected: [Routed] = []
  }

  /// After a failover by Sentinel, the former primary may accept writes for seconds, and later discards them.
  private static let sentinelPeriod = Duration.milliseconds(100)

  let dialer: StoreDialer
  private let sentinels: RedisSentinels?
  private let nodes: Mutex<ClusterNodes>
  private let state = Mutex(State())

  init(_ dialer: StoreDialer) {
    self.dialer = dialer
    sentinels = dialer.address.service.map { RedisSentinels(of: $0, dialer) }
    nodes = Mutex(dialer.cluster.remembered)
  }

  func close() {
    state.withLock { $0 = State(isClosed: true) }
    sentinels?.close()
  }

  /// Replaces all connections with ones that have this name in CLIENT LIST.
  func reconnect(as name: String) { state.withLock { $0 = State(name: name, isClosed: $0.isClosed) } }

  func connection(to node: ServerAddress) async throws -> RedisConnection {
    let shared = try state.withLock { state in
      guard !state.isClosed else { throw StoreError.closed }
      let shared = state.connections[node] ?? SharedConnection()
      state.connections[node] = shared
      return shared
    }
    return try await shared.get { try await self.exclusiveConnection(to: node) }
  }

  /// A new connection, for commands that block it.
  func exclusiveConnection(to node: ServerAddress, subscriber: RedisConnection.Subscriber? = nil) async throws
    -> RedisConnection
  {
    do {
      return try await RedisConnection.open(
        node, dialer: dialer, name: state.withLock { $0.name }, subscriber: subscriber)
    } catch {
      state.withLock { $0.isMapStale = true }
      throw error
    }
  }

  // MARK: Topology

  func map() async throws -> SlotMap {
    let current: SlotMap? = state.withLock { state in
      guard sentinels != nil, state.mapExpiry < .now else { return state.isMapStale ? nil : state.map }
      // Only this caller waits for the Sentinels.
      state.mapExpiry = .now + Self.sentinelPeriod
      return nil
    }
    if let current { return current }
    return try await freshMap()
  }

  func freshMap() async throws -> SlotMap {
    let map = if let sentinels { try await map(from: sentinels) } else { try await mapFromNodes() }
    state.withLock { state in
      state.map = map
      state.isMapStale = false
    }
    return map
  }

  private func map(from sentinels: RedisSentinels) async throws -> SlotMap {
    let primary = try await sentinels.primary()
    do {
      // Unlike ROLE and INFO, HELLO needs no right.
      let greeting = try await connection(to: primary).call(RedisCommand("HELLO", "2"))
      guard greeting.pairs.contains(where: { $0.name.text == "role" && $0.value.text == "master" }) else {
        throw StoreError(
          .unavailable,
          "the Sentinels of \(dialer.address) name \(primary), which is a replica; try again after the failover"
        )
      }
      return SlotMap(standalone: primary)
    } catch {
      sentinels.forget()
      state.withLock { $0.isMapStale = true }
      throw error
    }
  }

  /// Asks the last primaries, then the nodes of the address, then all others that the cluster has announced.
  private func mapFromNodes() async throws -> SlotMap {
    let primaries = state.withLock { $0.map?.primaries ?? [] }
    let listed = primaries + dialer.address.endpoints.filter { !primaries.contains($0) }
    var failure = StoreError.closed
    for node in listed {
      do { return try await map(of: connection(to: node)) } catch let error as StoreError
        where error.code == .unavailable
      {
        failure = error
      }
    }
    let known = nodes.withLock { $0 }
    for node in known.addresses where !listed.contains(node) {
      guard let reply = try? await connection(to: node).call(RedisCommand("CLUSTER", "SLOTS")),
        ClusterNodes(reply, from: node).sharesNode(with: known), let map = try? map(in: reply, from: node)
      else { continue }
      return map
    }
    throw failure
  }

  private func map(in reply: RedisReply, from node: ServerAddress) throws -> SlotMap {
    let map = try SlotMap(reply, from: node)
    let announced = ClusterNodes(reply, from: node)
    if nodes.withLock({ exchange(&$0, with: announced) }) != announced { dialer.cluster.remember(announced) }
    return map
  }

  /// A fresh map on which all primaries agree, with no slot on its way from one to another.
  func stableMap() async throws -> SlotMap {
    let map = try await freshMap()
    guard map.isCluster else { return map }
    _ = try await map.primaries.concurrentMap { [self] node in
      let connection = try await connection(to: node)
      let nodes = try await connection.call(RedisCommand("CLUSTER", "NODES")).text
      guard !nodes.contains("->-"), !nodes.contains("-<-"), try await self.map(of: connection) == map else {
        throw StoreError(
          .unavailable, "slots of \(dialer.address) are moving; try again when resharding has ended")
      }
    }
    return map
  }

  private func map(of connection: RedisConnection) async throws -> SlotMap {
    if connection.server.isCluster {
      return try map(in: await connection.call(RedisCommand("CLUSTER", "SLOTS")), from: connection.endpoint)
    }
    guard dialer.address.endpoints.count == 1 else {
      throw StoreError(
        .unsuitable, "\(connection.endpoint) is not in a cluster; give only the primary's address")
    }
    return SlotMap(standalone: connection.endpoint)
  }

  // MARK: Commands

  /// Pipelines the commands to all their primaries at once. Only a redirected command is sent again.
  /// - Returns: one reply for each command. The only errors among them are a read's WRONGTYPE.
  func run(_ commands: [RedisCommand], isWrite: Bool, admit: @escaping Admission) async throws -> [RedisReply]
  {
    var replies = [RedisReply](repeating: .null, count: commands.count)
    var open = commands.indices.map { Routed(index: $0) }
    let deadline = ContinuousClock.now + dialer.timeout
    var pause = Duration.zero
    while true {
      let map = try await map()
      let shares = Dictionary(grouping: open) {
        $0.importer ?? map.primary(of: map.slot(of: commands[$0.index].key))
      }
      let rounds = try await Array(shares).concurrentMap { [self] node, share in
        let connection = try await connection(to: node)
        try await admit(connection)
        return try await send(share, of: commands, over: connection, isWrite: isWrite)
      }
      for (index, reply) in rounds.flatMap(\.replies) { replies[index] = reply }
      open = rounds.flatMap(\.redirected)
      if open.isEmpty { return replies }
      guard ContinuousClock.now < deadline, (try? await Task.sleep(for: pause)) != nil else {
        throw StoreError(.unavailable, "a slot of \(dialer.address) is still moving")
      }
      pause = min(pause + .milliseconds(5), .milliseconds(100))
    }
  }

  private func send(
    _ share: [Routed], of commands: [RedisCommand], over connection: RedisConnection, isWrite: Bool
  ) async throws -> Round {
    var pipeline: [RedisCommand] = []
    for routed in share {
      if routed.importer != nil { pipeline.append(RedisCommand("ASKING")) }
      pipeline.append(commands[routed.index])
    }
    // Outside a cluster, a demoted server answers reads with its old data. Only a migration's connections know the run id.
    let checksRole = !isWrite && !connection.server.isCluster && !connection.server.runID.isEmpty
    if checksRole { pipeline.append(RedisCommand("HELLO", "2")) }
    var replies = try await connection.send(pipeline, isWrite: isWrite)[...]
    if checksRole,
      replies.removeLast().pairs.first(where: { $0.name.text == "role" })?.value.text == "replica"
    {
      throw StoreError.replica("\(connection.endpoint)")
    }
    var round = Round()
    for routed in share {
      if routed.importer != nil { replies.removeFirst() }
      let reply = replies.removeFirst()
      switch reply.errorCode {
      case nil: round.replies.append((routed.index, reply))
      case "WRONGTYPE" where !isWrite: round.replies.append((routed.index, reply))
      case "ASK":
        round.redirected.append(
          Routed(index: routed.index, importer: SlotMap.target(of: reply, from: connection.endpoint)))
      case "MOVED", "TRYAGAIN":
        state.withLock { $0.isMapStale = true }
        round.redirected.append(Routed(index: routed.index))
      default: if let failure = connection.failure(reply, of: commands[routed.index]) { throw failure }
      }
    }
    return round
  }
}
