import StreamDiffCore

/// A replica as its owner sees it: the core, the log, what of it a power cut would leave, and a state that is nothing but the
/// last applied index.
struct ModelReplica {
  let id: NodeID
  /// `nil` while the process is down.
  var core: RaftCore?
  var log: ModelLog
  var disk: ModelLog
  /// The last entry that the state covers.
  var applied = LogIndex.zero
  /// The lists of members that it knows to be committed, with their entries; zero for the one with which it became a member. None
  /// where the members never change.
  var lists: [(entry: LogIndex, group: GroupMembers)] = []
  /// Limit on the entries of one message below the core's own, so that few entries fill many messages.
  var messageBytes = Int.max

  init(_ id: NodeID, log: ModelLog = ModelLog()) { (self.id, self.log, disk) = (id, log, log) }

  mutating func start(
    members: MemberHistory, timers: RaftTimers = RaftTimers(), random: UInt64, now: Duration
  ) {
    log = disk
    core = RaftCore(
      id: id, members: members, timers: timers, hardState: disk.hardState, lastEntry: disk.last,
      applied: applied, random: random, now: now)
  }

  /// The state covers all entries up to `index`.
  mutating func apply(through index: LogIndex) {
    applied = index
    core?.applied(through: index)
    guard let group = core?.settledGroup, group != lists.last?.group else { return }
    let entry = log.entries.last { $0.index <= index && RaftPayload.members(in: $0.payload) == group }
    lists.append((entry?.index ?? index, group))
    // One that was removed leads until somebody else does.
    if group[id] == nil { core?.yieldsLeadership = true }
  }

  mutating func receive(_ message: Message, from sender: NodeID, now: Duration) {
    core?.receive(message, from: sender, log: log, now: now)
  }

  /// The next work, which the log then has.
  mutating func takeReady() -> Ready? {
    guard let ready = core?.takeReady() else { return nil }
    log.write(ready)
    return ready
  }

  /// The messages that leave before `ready` is written.
  mutating func immediateMessages(of ready: Ready, now: Duration) -> [Envelope] {
    var messages = ready.messages
    for append in ready.appends {
      let entries = log.entries(
        after: append.previous.index, maximumBytes: min(append.maximumBytes, messageBytes))
      guard let last = entries.last else {
        core?.dropped(append, now: now)
        continue
      }
      let bytes = entries.reduce(0) { $0 + $1.payload.count }
      guard core?.sent(append, through: last.id, bytes: bytes, now: now) == true else { continue }
      messages.append(Envelope(to: append.to, append.message(entries)))
    }
    return messages
  }
}
