import Logging
import NIOPosix
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// The call with which a replica asks another one about the succession of its group.
enum SuccessionQuestion {
  static let path: String = "/streamdiff.v1.Peer/Succession"
  static let statusPath: String = "/streamdiff.v1.Group/Status"

  /// - Returns: `nil` if no member of any group answers.
  static func ask(at address: String, from group: GroupID, _ dialer: Dialer) async -> SuccessionAnswer? {
    guard let server = ServerAddress(address),
      let client = try? await dialer.connect(to: server, redials: true)
    else { return nil }
    defer { withExtendedLifetime(client) {} }
    let request = SuccessionRequest(group: group).encode()
    guard let response = try? await client.unary(path, request, timeout: Dialer.connectTimeout) else {
      return nil
    }
    return try? SuccessionResponse(decoding: response).answer
  }
}

/// Asks the questions of a member's `GroupFence`, answers those of others, and carries out what follows.
final class FenceMonitor: Sendable {
  private struct State {
    var task: Task<Void, Never>?
    var successor: GroupID?
    var stragglers: [MemberFence.Straggler] = []
  }

  /// A running member sends something twice a second.
  private static let recently: Duration = .seconds(1)

  private let fence: GroupFence
  private let peers: GroupPeers
  private let network: PeerNetwork
  private let directory: DirectoryID
  private let configuration: ReplicaConfiguration
  private let logger: Logger
  private let state: Mutex<State> = Mutex(State())
  /// Counts the reasons not to wait for the next tick.
  private let wakings: AsyncCondition<Int> = AsyncCondition(0)

  init(
    of directory: DirectoryID, peers: GroupPeers, network: PeerNetwork, configuration: ReplicaConfiguration,
    logger: Logger
  ) {
    fence = peers.fence
    self.peers = peers
    self.network = network
    self.directory = directory
    self.configuration = configuration
    self.logger = logger
  }

  var router: RPCRouter {
    var router = RPCRouter()
    router.reserve(SuccessionQuestion.path, .unary { self.answer($0) })
    return router
  }

  /// Call it when the replica has a group, before it serves.
  func begin(in members: GroupMembers, saved: GroupSuccession = GroupSuccession(), isForced: Bool = false) {
    let initial = MemberFence(
      of: directory, in: network.readdressed(members), saved: saved, checkTime: configuration.timers.election,
      hasJustAsked: isForced)
    fence.update { $0 = initial }
    wake()
  }

  func start() { state.withLock { $0.task = Task { await run() } } }

  func stop() async {
    fence.stop()
    let task = state.withLock { $0.task.take() }
    task?.cancel()
    await task?.value
  }

  private func wake() { wakings.update { $0 += 1 } }

  private func run() async {
    await withDiscardingTaskGroup { tasks in
      tasks.addTask { await self.keepSaved() }
      var followed: GroupMembers?
      while !Task.isCancelled {
        let seen = wakings.withLock { $0 }
        let members = peers.members.map { network.readdressed($0) }
        let connected = network.controlLinks.map(\.key.node)
        let now = fence.now
        let due: [String] = fence.update { fence in
          if let members, members != followed, fence != nil {
            fence?.follow(members)
            followed = members
          }
          return fence?.tick(connected: connected, now: now) ?? []
        }
        for address in due { tasks.addTask { await self.ask(address, at: now) } }
        act()
        _ = try? await withDeadline(.now + MemberFence.tickInterval) { [wakings] in
          try await wakings.waitUnlessCancelled { $0 == seen ? nil : () }
        }
      }
    }
  }

  private func ask(_ address: String, at asked: Duration) async {
    guard let group = fence.current?.group else { return }
    let answer = await SuccessionQuestion.ask(at: address, from: group, network.dialer)
    let now = fence.now
    fence.update { $0?.hear(answer, at: address, asked: asked, now: now) ?? () }
    if answer != nil { wake() }
  }

  private func answer(_ call: UnaryCall) {
    do throws(WireError) {
      let caller = try SuccessionRequest(decoding: call.request).group
      let now = fence.now
      let connected = network.controlLinks.filter { now - $0.lastHeard < Self.recently }.map(\.key.node)
      let answer = fence.update { $0?.answer(to: caller, as: network.node, connected: connected, now: now) }
      guard var answer else { return call.fail(GRPCStatus(.unavailable, "this member has no group yet")) }
      if let replica = peers.replica, replica.health.readRefusal == nil {
        let raft = replica.raft
        answer.last = EntryID(raft.lastIndex, term: raft.lastTerm)
      }
      let isMember = call.caller.rights.allows(Permission(.node))
      call.respond(SuccessionResponse(isMember ? answer : answer.forFormerMember).encode())
    } catch {
      call.fail(GRPCStatus(error))
    }
  }

  /// Carries out what has changed since the last call.
  private func act() {
    guard let current = fence.current else { return }
    if current.isRemoved { peers.stopAsRemoved() }
    let stragglers = current.stragglers
    let before = state.withLock { state in
      (
        successor: exchange(&state.successor, with: current.successor?.group),
        stragglers: exchange(&state.stragglers, with: stragglers)
      )
    }
    for straggler in stragglers where !before.stragglers.contains(straggler) {
      logger.error("\(straggler.alarm.problem). \(straggler.alarm.remedy)")
    }
    guard before.successor != current.successor?.group else { return }
    peers.replica?.parts.wake()
    guard let alarm = current.alarm(on: peers.replica, as: network.node) else {
      return logger.notice(
        "this member serves again: the group that had fenced it came from a removed member")
    }
    fence.onFence.current?()
    // The other members notice that, and ask.
    network.greetAgain()
    logger.critical("\(alarm.problem). \(alarm.remedy)")
  }

  /// Saves the succession in a task of its own, so that a slow disk holds up no question. A group that knows of no other one has
  /// nothing to save.
  private func keepSaved() async {
    var saved: GroupSuccession?
    var hasFailed = false
    while true {
      let seen = wakings.withLock { $0 }
      if let succession = fence.current?.succession, succession.records.count > 1, succession != saved {
        do {
          // In a new task, because a stop must not cancel the last save.
          try await Task { try await save(succession) }.value
          saved = succession
          hasFailed = false
        } catch {
          if !hasFailed { logger.error("cannot save which group has superseded which: \(error)") }
          hasFailed = true
        }
      }
      if Task.isCancelled { return }
      _ = try? await withDeadline(.now + .seconds(1)) { [wakings] in
        try await wakings.waitUnlessCancelled { $0 == seen ? nil : () }
      }
    }
  }

  private func save(_ succession: GroupSuccession) async throws {
    try await NIOThreadPool.singleton.runIfActive { [configuration] in
      let files = configuration.fileSystem
      guard (try? DataDirectory.succession(in: configuration.directory, files)) != succession else { return }
      try DataDirectory.save(succession, in: configuration.directory, files)
    }
  }
}

extension PeerNetwork {
  public var isFenced: Bool { handlers.isFenced() }
}

extension MemberFence {
  /// `nil` unless the member is fenced.
  func alarm(on replica: Replica?, as node: NodeID) -> Alarm? {
    guard let successor else { return nil }
    var problem = "member \(node.rawValue) is fenced: group \(group) is superseded by \(successor.location)"
    if let replica {
      let epochs = replica.store.history.epochs
      let raft = replica.raft
      let term: Term? = raft.role == .leader ? raft.term : nil
      let count = succession.entries(onlyIn: group, last: raft.lastIndex, epochs: epochs, leading: term)
      problem += ", which lacks \(count) of this member's log entries"
    }
    let rejoin =
      "It refuses clients, and keeps its data. To use it again, start it with an empty data directory, and add it to that group."
    let id = succession.idToForce(group)
    // A group no longer calls a member that it has removed, so nothing can fence it.
    let effect =
      id == group
      ? "That group has removed the forced member, and will not be fenced: stop its members first, and add them again empty."
      : "That fences the other group, and takes all that was written there out of service."
    let undo =
      "If this site's data is the one to keep, restart one fenced member with `--force-new-group \(id)` instead. \(effect)"
    return Alarm(.critical, problem, remedy: "\(rejoin) \(undo)")
  }
}

extension MemberFence.Straggler {
  var alarm: Alarm { .unfenced(group.description, at: address) }
}
