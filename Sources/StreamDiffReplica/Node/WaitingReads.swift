import DequeModule
import StreamDiffCore

/// Called once with why a read cannot be served here; with `nil` when the state has everything that was acknowledged before the
/// read came. It must not block.
package typealias ReadCompletion = @Sendable (ReplicaError?) -> Void

/// Linearizable reads of a group on their way: first the leader shows that it still leads, then its state has to come as far
/// as the log was when they came.
struct WaitingReads {
  /// Those that came together share one confirmation.
  private var asked: Deque<(id: ReadID, reads: [ReadCompletion])> = []
  private var confirmed: Deque<(index: LogIndex, reads: [ReadCompletion])> = []
  private var lastID: UInt64 = 0

  /// Whether some wait for the state alone.
  var awaitState: Bool { !confirmed.isEmpty }

  /// - Returns: what to ask `RaftCore` for.
  mutating func add(_ reads: [ReadCompletion]) -> ReadID {
    lastID += 1
    asked.append((ReadID(lastID), reads))
    return ReadID(lastID)
  }

  /// - Parameters:
  ///   - applied: the last entry in the state.
  ///   - refusal: the answer if this replica no longer leads.
  mutating func receive(_ answer: ReadAnswer, applied: LogIndex, refusal: @autoclosure () -> ReplicaError) {
    guard let position = asked.firstIndex(where: { $0.id == answer.id }) else { return }
    let reads = asked.remove(at: position).reads
    guard let index = answer.index else { return Self.answer(reads, refusal()) }
    if applied >= index { Self.answer(reads, nil) } else { confirmed.append((index, reads)) }
  }

  mutating func reached(_ applied: LogIndex) {
    while let first = confirmed.first, first.index <= applied {
      confirmed.removeFirst()
      Self.answer(first.reads, nil)
    }
  }

  mutating func refuse(_ reason: ReplicaError) {
    for (_, reads) in asked { Self.answer(reads, reason) }
    for (_, reads) in confirmed { Self.answer(reads, reason) }
    (asked, confirmed) = ([], [])
  }

  private static func answer(_ reads: [ReadCompletion], _ refusal: ReplicaError?) {
    for read in reads { read(refusal) }
  }
}
