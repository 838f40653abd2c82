import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// A replica among the others of its group: it says who it is and decides who they are. Where there is no group yet, it forms
/// one with them.
final class GroupPeers: Sendable {
  private struct State {
    /// What this replica says of itself.
    var hello: PeerHello
    /// `nil` when the group has formed.
    var formation: GroupFormation?
    var roster: PeerRoster
    /// `nil` until the directory is open, and while it is opened again.
    var replica: Replica?
    /// What the replica had promised when it was open last.
    var promise: Promise?
    /// Why this replica had to stop.
    var fatal: PeerRefusal?
    /// An address that does not lead to its replica, and why.
    var obstacle: String?
    /// Texts that were logged, each once.
    var logged: Set<String> = []
  }

  /// A group that this replica can join.
  struct Formed {
    var members: GroupMembers
    /// Whether it exists only in this replica's memory so far.
    var isNew: Bool
  }

  /// How many different refusals are logged.
  private static let loggedTexts = 1000

  let fence: GroupFence
  private let state: Mutex<State>
  /// The members once they are known, or why this replica cannot belong to them.
  private let formed = AsyncCondition<Result<Formed, PeerRefusal>?>(nil)
  private let logger: Logger
  /// Outlives the replica, which a repair opens again.
  private let patches = MemberPatches()

  /// - Parameter hello: without a group in a new directory, which will form one.
  /// - Parameter joins: whether `--join` was given.
  init(_ hello: PeerHello, joins: Bool = false, fence: GroupFence, logger: Logger) {
    self.fence = fence
    let formation = hello.group == nil ? GroupFormation(hello, waitsIfGroupExists: joins) : nil
    state = Mutex(State(hello: hello, formation: formation, roster: PeerRoster(hello)))
    self.logger = logger
  }

  /// Returns when the group has formed. Then this replica writes the members down and calls `join`.
  /// - Throws: `PeerRefusal` if this replica can never belong to it.
  func group() async throws -> Formed { try await formed.waitUnlessCancelled { $0 }.get() }

  /// Whether this replica still means to form a group of these members. With `--join`, a later hello can change that.
  func proposes(_ members: GroupMembers) -> Bool {
    formed.withLock { (try? $0?.get())?.members == members }
  }

  /// Passes the answer to `PeerNetwork.identify` to the formation.
  func identified(_ hello: PeerHello) { _ = try? admit(hello) }

  /// Why there is no group yet; `nil` when there is.
  var waiting: String? { state.withLock { state in state.formation.map { state.obstacle ?? $0.waiting } } }

  /// - Parameter obstacle: an address that does not lead to its replica, and why; `nil`: all do.
  func note(_ obstacle: String?) {
    state.withLock { $0.obstacle = obstacle }
    logWaiting()
  }

  /// Tells operators once what the group waits for.
  func logWaiting() {
    guard let waiting, state.withLock({ $0.logged.insert(waiting).inserted }) else { return }
    logger.notice("\(waiting)")
  }

  /// Why this replica had to stop; `nil` if no other one said that.
  var refusal: PeerRefusal? { state.withLock { $0.fatal } }

  /// The members are on disk, and others may know it.
  func join(_ members: GroupMembers) {
    state.withLock { state in
      (state.hello.group, state.formation) = (members, nil)
      // Those who form it have its first entry.
      if members.version == 0 { state.hello.held = Promise(term: Term(1), through: LogIndex(1)) }
      state.roster = PeerRoster(state.hello)
    }
  }

  /// The group's members; `nil` while there is none.
  var members: GroupMembers? { state.withLock { $0.hello.group } }

  /// The members have changed.
  private func follow(_ members: GroupMembers) {
    state.withLock { state in
      state.hello.group = members
      state.roster.follow(members)
    }
  }

  /// The replica is open, and takes messages; `nil`: it stops. Others are told what it has promised all the same.
  func serve(_ replica: Replica?) {
    replica?.memberPatches.withLock { $0 = patches }
    state.withLock { state in
      if let former = state.replica { (state.hello.held, state.promise) = (former.held, former.promise) }
      state.replica = replica
    }
  }

  /// What connections ask and tell.
  var handlers: PeerHandlers {
    var handlers = PeerHandlers(
      ownHello: { self.hello }, admit: { hello throws(PeerRefusal) in try self.admit(hello) },
      refused: { self.refused($0, by: $1) },
      deliver: { self.deliver($0, from: $1) },
      waitForRoom: { await self.replica?.waitForMessageRoom() }, ownPromise: { self.promise },
      promised: { promise, sender in self.state.withLock { $0.roster.heard(promise, from: sender) } },
      found: { self.replica?.receive($0, from: $1) },
      delivered: { self.replica?.delivered(to: $0) }, changed: { self.follow($0) })
    handlers.memberKind = { node in self.state.withLock { $0.roster.newestKind(of: node) } }
    handlers.heardClock = { time, member in
      if let replica = self.replica { replica.clocks.heard(time, from: member, now: replica.now) }
    }
    handlers.mayLead = { [$0, NodeID.none].contains(self.replica?.raft.leader) }
    handlers.reconnected = { self.replica?.parts.reconnected(to: $0, $1) }
    handlers.patches = patches
    handlers.placing = { self.replica?.placing($0) }
    handlers.storedEntries = { name in
      try self.replica.flatMap { StoredEntries(try $0.view().stored, keyspace: name) }
    }
    handlers.willAnswer = { hello in
      if let group = hello.group { self.state.withLock { $0.formation?.notice(group) } }
    }
    handlers.refusedRelease = { if self.isFirst($0) { self.logger.error("\($0)") } }
    handlers.refusedByStranger = { self.log($0, by: $1) }
    handlers.isFenced = { [fence] in fence.isFenced }
    if Tracer.shared != nil { handlers.traces = { self.replica?.traces?.traces(of: $0) ?? [] } }
    return handlers
  }

  private func deliver(_ message: Message, from sender: NodeID) {
    let replica = state.withLock { state in
      // A leader need not wait a second to know what a member has promised.
      if case .appendAnswer(let answer) = message, case .accepted(let last) = answer.result {
        state.roster.heard(Promise(term: answer.term, through: last), from: sender)
      }
      return state.replica
    }
    if case .append(let append) = message { replica?.traces?.received(append) }
    replica?.receive(message, from: sender)
  }

  var replica: Replica? { state.withLock { $0.replica } }

  private var hello: PeerHello {
    let held = replica?.held
    return state.withLock { state in
      var hello = state.hello
      if let formation = state.formation { hello.peers = formation.own.peers }
      (hello.held, hello.heard) = (held ?? hello.held, state.roster.heard)
      return hello
    }
  }

  private var promise: Promise {
    let (replica, before) = state.withLock { ($0.replica, $0.promise ?? $0.hello.held) }
    return replica?.promise ?? before
  }

  /// Ends the replica, because another member has a newer list without it.
  func stopAsRemoved() {
    let removal: PeerRefusal? = state.withLock { state in
      guard state.fatal == nil, let group = state.hello.group?.group else { return nil }
      state.fatal = .removal(of: state.hello, from: group)
      return state.fatal
    }
    if let removal { replica?.fail(removal) }
  }

  private func admit(_ hello: PeerHello) throws(PeerRefusal) -> Bool {
    if let successor = fence.successor {
      throw PeerRefusal(.foreign, "it is fenced, because \(successor.location) has superseded this group")
    }
    var random = SystemRandomNumberGenerator()
    do throws(PeerRefusal) {
      let step: GroupFormation.Step? = try state.withLock { state throws(PeerRefusal) in
        try state.formation?.receive(hello, using: &random)
      }
      switch step {
      case .form(let members): decide(Formed(members: members, isNew: true))
      case .join(let members): decide(Formed(members: members, isNew: false))
      case .wait:
        decide(nil)
        logWaiting()
      case nil:
        if let removal = state.withLock({ $0.roster.removal(knownBy: hello) }) {
          refused(removal, by: hello.node)
          return false
        }
        let standing = try state.withLock { state throws(PeerRefusal) in try state.roster.receive(hello) }
        if let refusal = replica?.store.featureLevel.refusal(of: hello) { throw refusal }
        return standing == .member
      }
    } catch {
      // Before there is a group, the other side's group refuses this replica.
      guard waiting != nil else { throw error }
      formed.update { $0 = $0 ?? .failure(error) }
    }
    return false
  }

  /// Keeps the first decision. Only a replica with `--join` withdraws a group that exists in its memory alone.
  private func decide(_ group: Formed?) {
    let mayWithdraw = state.withLock { $0.formation?.waitsIfGroupExists == true }
    formed.update { decision in
      if mayWithdraw, case .success(let earlier) = decision, earlier.isNew { decision = nil }
      decision = decision ?? group.map { .success($0) }
    }
  }

  /// Whether a refusal has yet to be logged. The next call returns `false`.
  private func isFirst(_ refusal: PeerRefusal) -> Bool {
    state.withLock { $0.logged.count < Self.loggedTexts && $0.logged.insert(refusal.detail).inserted }
  }

  private func log(_ refusal: PeerRefusal, by sender: NodeID) {
    if isFirst(refusal) { logger.error("member \(sender.rawValue) refuses this server: \(refusal)") }
  }

  private func refused(_ refusal: PeerRefusal, by sender: NodeID) {
    let formation = state.withLock { $0.formation }
    // A group refuses every replica that it has not added yet, and `waiting` has the better advice.
    if formation?.existingGroup != nil, refusal.code == .foreign { return logWaiting() }
    log(refusal, by: sender)
    if let formation {
      // One that joins is told by whoever takes it in. Others may know a former replica of that number.
      return formation.waitsIfGroupExists ? () : formed.update { $0 = $0 ?? .failure(refusal) }
    }
    switch refusal.code {
    case .foreign: break  // Perhaps an address leads to a stranger.
    case .copied, .forgetful, .removed:
      state.withLock { $0.fatal = refusal }
      replica?.fail(refusal)
    }
  }
}
