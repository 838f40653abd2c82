import StreamDiffCore
import Synchronization

/// The deadlines of the last writes that this leader forwarded to a store. The log has only their outcomes.
///
/// A session stores no deadline. A retried write therefore cannot report its original one if an earlier leader has
/// forwarded it.
final class ForwardedDeadlines: Sendable {
  private typealias Writes = [SessionID: (ordinal: Ordinal, deadline: KeyDeadline)]

  /// The sessions in each of two generations.
  private static let capacity = 16_384

  private let writes = Mutex<(recent: Writes, older: Writes)>(([:], [:]))

  func add(_ deadline: KeyDeadline, of session: SessionID, _ ordinal: Ordinal) {
    writes.withLock { writes in
      if writes.recent.count >= Self.capacity { writes = ([:], writes.recent) }
      writes.recent[session] = (ordinal, deadline)
    }
  }

  func deadline(of session: SessionID, _ ordinal: Ordinal) -> KeyDeadline? {
    let write = writes.withLock { $0.recent[session] ?? $0.older[session] }
    return write?.ordinal == ordinal ? write?.deadline : nil
  }
}
