import StreamDiffCore

/// Linearizable reads on a follower. Each waits for a read index from the leader, and then for the state to reach it.
///
/// Requests are not repeated. A read that takes too long is refused, and its caller goes to the leader.
struct FollowerReads {
  /// Reads that arrived together share a request. Later ones cannot join it: the leader may have answered already.
  private struct Batch {
    let id: ReadID
    let reads: [ReadCompletion]
    let deadline: Duration
    var entry: EntryID?
  }

  private static let refusal = ReplicaError(.unavailable, "this member cannot confirm that it is up to date")

  private let timeout: Duration
  private var lastID: UInt64
  private var batches: [Batch] = []
  /// A read index that the state did not reach in time. Until it does, new reads are refused without a wait.
  private var missed = LogIndex.zero

  /// - Parameter seed: differs for each start, so that a late answer to an earlier process matches no request.
  init(timers: RaftTimers, seed: UInt64) {
    timeout = timers.election
    lastID = seed
  }

  var awaitState: Bool { batches.contains { $0.entry != nil } }
  var deadline: Duration? { batches.first?.deadline }

  mutating func ask(
    _ reads: inout [ReadCompletion], _ raft: RaftCore.Status, applied: LogIndex, links: (any PeerLinks)?,
    now: Duration
  ) {
    guard !reads.isEmpty else { return }
    defer { reads = [] }
    guard let links, raft.role == .follower, raft.leader != .none, applied >= missed else {
      for read in reads { read(Self.refusal) }
      return
    }
    lastID &+= 1
    batches.append(Batch(id: ReadID(lastID), reads: reads, deadline: now + timeout))
    links.send([Envelope(to: raft.leader, .readIndex(ReadID(lastID)))])
  }

  mutating func receive(_ answer: ReadIndexAnswer) {
    guard let position = batches.firstIndex(where: { $0.id == answer.id && $0.entry == nil }) else { return }
    batches[position].entry = answer.entry
    guard answer.entry == nil else { return }
    for read in batches.remove(at: position).reads { read(Self.refusal) }
  }

  /// Completes the reads that the state has reached, and refuses those that have timed out.
  mutating func advance(_ raft: inout RaftCore, applied: LogIndex, now: Duration) {
    guard !batches.isEmpty else { return }
    var waiting: [Batch] = []
    for batch in batches {
      if let entry = batch.entry, entry.index <= applied {
        for read in batch.reads { read(nil) }
      } else if now >= batch.deadline {
        missed = max(missed, batch.entry?.index ?? .zero)
        for read in batch.reads { read(Self.refusal) }
      } else {
        if let entry = batch.entry { raft.learnCommit(of: entry) }
        waiting.append(batch)
      }
    }
    batches = waiting
  }

  mutating func refuse(_ reason: ReplicaError) {
    for read in batches.flatMap(\.reads) { read(reason) }
    batches = []
  }
}
