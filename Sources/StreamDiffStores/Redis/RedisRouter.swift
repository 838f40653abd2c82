import StreamDiffSync
import Synchronization

/// Sends each command to the primary of its key, and follows a cluster's redirections.
final class RedisRouter: Sendable {
  /// Runs before commands are sent on a connection, and throws to prevent that.
  typealias Admission = @Sendable (RedisConnection) async throws -> Void

  private struct State {
    var connections: [ServerAddress: SharedConnection<RedisConnection>] = [:]
    var map: SlotMap?
    var isMapStale = false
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

  let dialer: StoreDialer
  private let state = Mutex(State())

  init(_ dialer: StoreDialer) { self.dialer = dialer }

  func close() { state.withLock { $0 = State(isClosed: true) } }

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
    if let map = state.withLock({ $0.isMapStale ? nil : $0.map }) { return map }
    return try await freshMap()
  }

  func freshMap() async throws -> SlotMap {
    let known = state.withLock { $0.map?.primaries ?? [] }
    var failure = StoreError.closed
    for node in known + dialer.address.endpoints.filter({ !known.contains($0) }) {
      do {
        let map = try await map(of: connection(to: node))
        state.withLock { state in
          state.map = map
          state.isMapStale = false
        }
        return map
      } catch let error as StoreError where error.code == .unavailable {
        failure = error
      }
    }
    throw failure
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
      return try SlotMap(await connection.call(RedisCommand("CLUSTER", "SLOTS")), from: connection.endpoint)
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
    var replies = try await connection.send(pipeline, isWrite: isWrite)[...]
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
