/// How far another member's log is, as its leader knows it.
struct PeerProgress: Sendable {
  enum State: Hashable, Sendable {
    /// Entries are sent without waiting for answers.
    case replicating
    /// It is unknown where the two logs part. Appends without entries ask for it, one at a time.
    case probing
    /// The leader's log no longer has the entries that the member lacks.
    case behindLog
  }

  /// Bytes of entries in one message.
  static let maximumMessageBytes = 1 << 20

  let id: NodeID
  private(set) var state = State.replicating
  /// The first entry that the leader's log lacks for the member, by what that has said; zero while it has said nothing.
  private(set) var lacking = LogIndex.zero
  /// The last entry that the member acknowledged in this term.
  private(set) var match = LogIndex.zero
  /// The entry before the next one to send.
  private(set) var previous: EntryID

  /// When the member last answered in this term; `nil` if it has not.
  private(set) var lastContact: Duration?
  /// When the oldest heartbeat left that nothing has come back for; `nil` if there is none. A leader that was paused sent
  /// no heartbeats and has missed no answers.
  private(set) var silentSince: Duration?
  /// The last heartbeat that it answered.
  private(set) var confirmedRound: UInt64 = 0
  var hasRoom = true
  var takesDeletions = false
  /// Whether it has said that its state has to be replaced by a copy.
  var needsCopy = false
  /// When it last answered a heartbeat, and what it said of its state.
  var health: (heard: Duration, isDamaged: Bool)?
  /// The last entry that the member had when a copy was found cheaper than the log behind that; `nil` while it is to take the log.
  private(set) var takesCopyBehind: LogIndex?
  /// When it last received bytes of entries, or lacked none.
  var lastProgress: Duration
  /// When it was last asked how far it is, or told it.
  private var lastReport: Duration

  private var flight = AppendFlight()
  /// Whether a `PendingAppend` for this member waits for `sent`.
  private var isPending = false

  init(_ id: NodeID, lastEntry: EntryID, now: Duration) {
    (self.id, previous) = (id, lastEntry)
    (lastProgress, lastReport) = (now, now)
  }

  func status(isVoter: Bool) -> PeerStatus {
    var status = PeerStatus(
      id: id, isVoter: isVoter, match: match, lastContact: lastContact, hasRoom: hasRoom,
      isLeftBehind: state == .behindLog,
      needsCopy: needsCopy || state == .behindLog, takesDeletions: takesDeletions)
    status.isDamaged = health?.isDamaged == true
    status.appendWindow = flight.limit
    return status
  }

  mutating func heard(now: Duration) {
    // What was asked while it was silent was not heard: the next heartbeat asks again.
    if let silentSince { lastReport = min(lastReport, silentSince) }
    (lastContact, silentSince) = (now, nil)
  }

  mutating func expectAnswer(now: Duration) { silentSince = silentSince ?? now }

  /// Whether it has answered within `patience`, has room, and lacks only what the leader's log still has.
  func canTakeEntries(within patience: Duration, now: Duration) -> Bool {
    hasRoom && state != .behindLog && now - (silentSince ?? now) < patience
  }

  mutating func confirm(round: UInt64) { confirmedRound = max(confirmedRound, round) }

  /// - Returns: the bytes that may be sent now; `nil` if nothing may.
  mutating func takeBudget(last: LogIndex) -> Int? {
    guard state == .replicating, !isPending, previous.index < last, flight.room > 0 else { return nil }
    // A member without room takes entries that add no data, so it is tried with one at a time.
    guard hasRoom || flight.isEmpty else { return nil }
    isPending = true
    return hasRoom ? min(Self.maximumMessageBytes, flight.room) : 0
  }

  /// - Returns: whether entries after `previous` are still what the member needs.
  mutating func sent(after previous: EntryID, through last: EntryID, bytes: Int, now: Duration?) -> Bool {
    precondition(last.index > previous.index, "no entries after \(previous.index)")
    guard state == .replicating, isPending, previous == self.previous else { return false }
    isPending = false
    self.previous = last
    flight.sent(through: last.index, bytes: bytes, now: now)
    return true
  }

  /// The member holds the leader's log up to `index`.
  /// - Parameter term: that entry's term; `nil` if the leader's log no longer has it.
  mutating func accepted(_ index: LogIndex, term: Term?, now: Duration) {
    lastReport = now
    if index > match { (match, lastProgress) = (index, now) }
    flight.acknowledged(through: match, now: now)
    guard index >= previous.index else { return }
    if let behind = takesCopyBehind, index > behind { takesCopyBehind = nil }
    guard let term else {
      (state, lacking) = (.behindLog, .zero)
      return
    }
    if index > previous.index { (previous, isPending) = (EntryID(index, term: term), false) }
    state = .replicating
  }

  /// - Returns: whether a refusal of an append after `previous` tells something new. Late ones do not.
  func isNews(refusalOf previous: LogIndex, candidate: LogIndex) -> Bool {
    guard candidate >= match else { return false }
    return state == .replicating
      ? previous > match && previous <= self.previous.index : previous == self.previous.index
  }

  /// The member is to take a copy of the state, although the log still has what it lacks.
  mutating func takeCopy(last: EntryID, now: Duration) {
    takesCopyBehind = previous.index
    probe(last, as: .behindLog, now: now)
  }

  /// Whether the log has nothing for a member that ends at `candidate`. One that was to take a copy, and has more by now, has done so.
  mutating func isLeftBehind(at candidate: LogIndex) -> Bool {
    if let behind = takesCopyBehind, candidate > behind { takesCopyBehind = nil }
    return takesCopyBehind != nil
  }

  /// Continues with a question: does the member have `entry`?
  mutating func probe(
    _ entry: EntryID, as state: State = .probing, lacking: LogIndex = .zero, now: Duration
  ) {
    (self.state, self.lacking, previous, lastReport) = (state, lacking, entry, now)
    flight = AppendFlight()
    isPending = false
  }

  /// Has the next heartbeat ask how far it is. What is known of it stays until it answers: what was heard now may be late.
  mutating func askSoon() { lastReport = .zero }

  /// Whether to ask a member how far it is: entries were sent and nothing came back. A question costs little. If the link is
  /// merely slow, it waits behind the entries and nothing is sent twice.
  mutating func shouldAsk(last: EntryID, after silence: Duration, now: Duration) -> Bool {
    if match >= last.index { lastProgress = now }
    guard match < last.index, now - lastReport >= silence else { return false }
    if state == .behindLog { previous = last }
    lastReport = now
    return true
  }
}
