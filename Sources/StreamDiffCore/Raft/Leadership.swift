/// What a replica knows only while it leads.
struct Leadership: Sendable {
  /// The first entry of the term. Older entries are committed with it and never by counting copies (Raft §5.4.2).
  let first: LogIndex
  /// The other members, in ascending order.
  var peers: [PeerProgress]
  var reads = ReadQueue<ReadAnswer>()
  /// Answers to followers that asked for a read index.
  var followerReads = ReadQueue<Envelope>()
  var transfer: LeadershipTransfer?
  /// The last heartbeat sent.
  var round: UInt64 = 0
  var nextHeartbeat: Duration
  private var watchedApplied = LogIndex.zero
  private var lastApplied: Duration

  init(of id: NodeID, members: Members, lastEntry: EntryID, now: Duration) {
    first = lastEntry.index + 1
    peers = members.all.filter { $0 != id }.map { PeerProgress($0, lastEntry: lastEntry, now: now) }
    (nextHeartbeat, lastApplied) = (now, now)
  }

  /// The members have changed.
  /// - Parameter others: all but this replica, in ascending order.
  mutating func follow(_ others: [NodeID], lastEntry: EntryID, now: Duration) {
    peers = others.map { id in peers.first { $0.id == id } ?? PeerProgress(id, lastEntry: lastEntry, now: now)
    }
  }

  /// Lets a round of heartbeats confirm all reads that wait.
  mutating func begin(round: UInt64) {
    reads.begin(round: round)
    followerReads.begin(round: round)
  }

  func position(of peer: NodeID) -> Int? { peers.firstIndex { $0.id == peer } }

  /// The greatest value that a majority has reached.
  /// - Parameter own: the leader's own value.
  func majority<Value: Comparable>(of members: Members, own: Value, _ value: (PeerProgress) -> Value) -> Value
  {
    members.majorityValue { id in peers.first { $0.id == id }.map(value) ?? own } ?? own
  }

  /// Whether this leader should make way for another:
  /// - no majority answers its heartbeats (check-quorum, Ongaro §6.2),
  /// - a majority answers and has room, and yet entries that wait do not get through to it, or
  /// - committed entries are not applied here.
  mutating func shouldStepDown(
    _ members: Members, timers: RaftTimers, applied: LogIndex, released: LogIndex, now: Duration
  ) -> Bool {
    if applied != watchedApplied || applied == released { (watchedApplied, lastApplied) = (applied, now) }
    if now - lastApplied >= timers.stall { return true }

    let patience = timers.longestElection
    for position in peers.indices where !peers[position].canTakeEntries(within: patience, now: now) {
      // While it cannot take entries, it does not keep them waiting.
      peers[position].lastProgress = now
    }
    guard isMajority(of: members, { now - ($0.silentSince ?? now) < patience }) else { return true }
    return isMajority(of: members) { $0.canTakeEntries(within: patience, now: now) }
      && !isMajority(of: members) {
        $0.canTakeEntries(within: patience, now: now) && now - $0.lastProgress < timers.stall
      }
  }

  /// Whether the leader and the peers that agree are a majority.
  private func isMajority(of members: Members, _ agrees: (PeerProgress) -> Bool) -> Bool {
    members.isMajority { id in peers.first { $0.id == id }.map(agrees) ?? true }
  }
}
