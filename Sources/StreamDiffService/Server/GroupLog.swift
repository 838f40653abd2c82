import Logging
import StreamDiffCore
import StreamDiffReplica

/// Logs elections, changes of the members, and members that are lost or back.
struct GroupLog {
  private var watch: GroupWatch
  /// Members that keep their connection but do not answer. Only a leader can tell.
  private var silent: Set<NodeID> = []
  /// The term in which this replica leads, and when that was first observed.
  private var leadership: (term: Term, since: Duration)?
  private let silenceLimit: Duration
  private let logger: Logger

  init(timers: RaftTimers, logger: Logger) {
    watch = GroupWatch(timers: timers)
    silenceLimit = timers.election * 2
    self.logger = logger
  }

  mutating func observe(_ replica: Replica) {
    guard let group = replica.members else { return }
    let raft = replica.raft
    let now = replica.now
    findSilent(on: replica, raft, now: now)
    func name(_ node: NodeID) -> String {
      "member \(node.rawValue)" + (group[node].map { " at \(printable($0.address.utf8))" } ?? "")
    }
    let events = watch.observe(
      leader: raft.leader, term: raft.term, members: Set(group.members.map(\.node)),
      unreachable: silent.union(replica.disconnectedMembers), now: now)
    for event in events {
      switch event {
      case .leader(raft.id, let term):
        logger.notice("this server, member \(raft.id.rawValue), was elected leader in term \(term.rawValue)")
      case .leader(let node, let term):
        logger.notice("\(name(node)) was elected leader in term \(term.rawValue)")
      case .lost(let node): logger.warning("lost contact with \(name(node))")
      case .back(let node, let time): logger.notice("\(name(node)) is back after \(Int(time.seconds)) s")
      case .added(let node): logger.notice("\(name(node)) was added to the group")
      case .removed(let node): logger.notice("\(name(node)) was removed from the group")
      }
    }
  }

  private mutating func findSilent(on replica: Replica, _ raft: RaftCore.Status, now: Duration) {
    guard raft.role == .leader else {
      // Without a leader, nothing shows that a silent member has returned.
      if raft.leader != .none { silent = [] }
      return
    }
    let since = leadership.flatMap { $0.term == raft.term ? $0.since : nil } ?? now
    leadership = (raft.term, since)
    let isSilent = { [silent, silenceLimit] (peer: PeerStatus) -> Bool in
      guard let contact = peer.lastContact else {
        return silent.contains(peer.id) || now - since > silenceLimit
      }
      return now - contact > silenceLimit
    }
    silent = Set(replica.peers.filter(isSilent).map(\.id))
  }
}
