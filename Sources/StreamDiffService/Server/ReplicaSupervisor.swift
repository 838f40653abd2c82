import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Owns a server's current `Replica`. It opens a new one when a group forms, when a single server becomes a group, after
/// each repair, and when a halted one can continue. Anything that must outlive those transitions belongs here.
final class ReplicaSupervisor: Sendable {
  private struct State: Sendable {
    var replica: Replica?
    var membership: Membership?
    /// Whether a single server is becoming a group that others can join.
    var isFounding = false
    var failure: (any Error)?
    var onFailure: [@Sendable (any Error) -> Void] = []
    var onChange: (@Sendable (Replica?) -> Void)?
  }

  let counters = ServiceCounters()
  private let state: Mutex<State>
  private let dialer: Dialer
  private let pool: ReadPool
  /// Low-priority threads for repairs.
  private let background: ReadPool
  private let logger: Logger
  /// Waits for the group to form, then replaces the replica whenever it needs that.
  private let opening = Mutex<Task<Void, Never>?>(nil)
  /// Counts new replicas and failures.
  private let changes = AsyncCondition<UInt64>(0)

  /// `nil` until the group has formed.
  var replica: Replica? { state.withLock { $0.replica } }
  /// `nil` for a single server that has never been in a group.
  var membership: Membership? { state.withLock { $0.membership } }

  init(membership: Membership?, dialer: Dialer, pool: ReadPool, background: ReadPool, logger: Logger) {
    state = Mutex(State(membership: membership))
    self.dialer = dialer
    self.pool = pool
    self.background = background
    self.logger = logger
  }

  /// Takes over the first replica and connects to its peers.
  /// - Parameter onChange: called with `nil` before a replica closes, and then with its successor.
  func start(_ replica: Replica?, at address: ServerAddress, onChange: @escaping @Sendable (Replica?) -> Void)
  {
    state.withLock { $0.onChange = onChange }
    if let replica { take(replica) }
    membership?.connect(listeningOn: address)
    keepOpen(replica, membership)
  }

  /// Ends a running repair, transfers leadership and disconnects from the peers. The replica stays open.
  func leaveGroup() async {
    await stopOpening()
    if let replica { await Membership.handOver(replica) }
    await membership?.leave()
    state.withLock { $0.onChange = nil }
  }

  private func announce(_ replica: Replica?) { state.withLock { $0.onChange }?(replica) }

  private func stopOpening() async {
    let opening = opening.withLock { $0 }
    opening?.cancel()
    await opening?.value
  }

  /// - Parameters:
  ///   - replica: `nil` while its group forms.
  ///   - membership: `nil` for a single server.
  private func keepOpen(_ replica: Replica?, _ membership: Membership?) {
    let task = Task {
      do {
        var open = replica
        while true {
          let opened: Replica? =
            if let open { try await successor(of: open, membership) } else { try await membership?.form() }
          guard let next = opened else { return }
          if open == nil { logGroup(of: next, isFounder: next.members?.version == 0) }
          announce(next)
          take(next)
          open = next
        }
      } catch is CancellationError {
        return
      } catch {
        fail(error)
      }
    }
    opening.withLock { $0 = task }
  }

  /// Waits until a replica has to be opened again, and does that. One that has withdrawn gets a copy of its group's state
  /// first, or returns to service if no member can supply one.
  private func successor(of replica: Replica, _ membership: Membership?) async throws -> Replica {
    let reopening = try await replica.untilReopeningIsNeeded()
    var copy: StateRecord?
    if reopening == nil {
      // Only a member withdraws.
      guard let membership else { throw CancellationError() }
      let fetch = StateFetch(
        replica: replica, network: membership.network, pool: background, dialer: dialer, counters: counters,
        logger: logger)
      copy = try await withTaskExecutorPreference(background) { try await fetch.run() }
    }
    if copy == nil { try await replica.untilHealingsEnd() }
    var configuration = replica.nextConfiguration
    switch reopening {
    case .replay: logger.notice("the entry that has stopped writes can be applied now")
    case .drop(let stuck):
      logger.notice("dropping keyspace \(stuck.name), whose damage has stopped all writes")
      configuration.dropsBeforeReplay = stuck
    case nil where copy == nil: configuration.returnsToService = true
    case nil: configuration.earlierDamage = nil
    }
    announce(nil)
    guard let membership else {
      return try await Membership.reopenAlone(replica, configuration, logger: logger)
    }
    return try await membership.reopen(replica, configuration, adopting: copy)
  }

  /// The replica as a member of a group, and its connections with the others. One that was always alone becomes a group.
  func member(for request: ChangeMembersRequest, at address: ServerAddress) async throws -> (
    Replica, PeerNetwork
  ) {
    if let replica, let membership { return (replica, membership.network) }
    guard case .add(let others) = request else {
      throw MemberRefusal(.invalid, "this server is alone: `member add` comes first")
    }
    guard
      state.withLock({ state in
        defer { state.isFounding = true }
        return !state.isFounding
      }), let replica
    else { throw MemberRefusal(.unavailable, "the members are being changed: try again") }
    defer { state.withLock { $0.isFounding = false } }
    let group = try await foundGroup(replica, for: others, at: address)
    await stopOpening()
    announce(nil)
    do {
      let (next, membership) = try await Membership.open(replica, in: group, dialer: dialer, logger: logger)
      state.withLock { $0.membership = membership }
      logGroup(of: next, isFounder: true)
      announce(next)
      take(next)
      membership.connect(listeningOn: address)
      keepOpen(next, membership)
      return (next, membership.network)
    } catch {
      fail(error)
      throw error
    }
  }

  /// Has a halted replica opened again without the keyspace whose damage has stopped it.
  func drop(_ stuck: KeyspaceRecord, from halted: Replica) async throws -> Replica {
    guard halted.parts.status.requestReopening(.drop(stuck)) else {
      throw GRPCStatus(.unavailable, "this server opens: try again")
    }
    let next = try await changes.waitUnlessCancelled { [self] _ -> Result<Replica, any Error>? in
      state.withLock { state in
        state.failure.map { .failure($0) } ?? state.replica.flatMap { $0 === halted ? nil : .success($0) }
      }
    }
    return try next.get()
  }

  private func logGroup(of replica: Replica, isFounder: Bool) {
    guard let group = replica.members else { return }
    let members = group.members.map { "\($0.node.rawValue)=\(printable($0.address.utf8))" }
    logger.notice(
      "\(isFounder ? "formed" : "joined") group \(group.group) with the members \(members.joined(separator: ","))"
    )
  }

  private func take(_ replica: Replica) {
    state.withLock { $0.replica = replica }
    changes.update { $0 += 1 }
    replica.whenFailed { self.fail(self.membership?.peers.refusal ?? $0) }
  }

  func fail(_ error: any Error) {
    let listeners = state.withLock { state in
      state.failure = state.failure ?? error
      defer { state.onFailure = [] }
      return state.onFailure
    }
    changes.update { $0 += 1 }
    for listener in listeners { listener(error) }
  }

  /// Calls `listener` once: when the replica fails or cannot join its group, or now if that has happened.
  func whenFailed(_ listener: @escaping @Sendable (any Error) -> Void) {
    let failure = state.withLock { state in
      if state.failure == nil { state.onFailure.append(listener) }
      return state.failure
    }
    if let failure { listener(failure) }
  }

  /// Makes a replica that was always alone a group, which others can join.
  /// - Parameter others: who will have to find it.
  private func foundGroup(_ replica: Replica, for others: [PeerAddress], at listening: ServerAddress)
    async throws -> GroupMembers
  {
    if let members = replica.store.members { return members }
    let isFound = others.allSatisfy { ServerAddress($0.address)?.isLoopback ?? false }
    let own =
      replica.configuration.advertisedAddress
      ?? (listening.isWildcard || listening.isLoopback && !isFound ? nil : "\(listening)")
    guard let own else {
      throw MemberRefusal(
        .invalid, "others cannot find this server at \(listening): start it with --advertise HOST:PORT")
    }
    var random = SystemRandomNumberGenerator()
    let member = GroupMember(
      node: replica.raft.id, directory: try await pool.run { try replica.directoryID() }, address: own)
    let group = GroupMembers(group: GroupID(using: &random), members: [member])
    _ = try await replica.propose(.members(group))
    return group
  }
}
