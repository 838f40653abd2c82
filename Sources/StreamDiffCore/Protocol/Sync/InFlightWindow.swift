private import DequeModule

/// Counts a sender's unacknowledged plain bytes: from the last acknowledged operation to the last byte
/// sent. They stay within the receiver's credit and the controller's limit, whichever is smaller.
public struct InFlightWindow: Sendable {
  private struct Sent {
    var ordinal: Ordinal
    var total: UInt64
    var time: Duration
  }

  /// Small chunks share one element of `sent` up to this size: a window of 64 MiB takes 4096 elements.
  private static let grain = 16 << 10

  /// For each chunk, or grain of small ones: the last operation that ended in it, the bytes sent up to its end,
  /// and the time.
  private var sent: Deque<Sent> = []
  private var totalSent: UInt64 = 0
  private var totalAcknowledged: UInt64 = 0
  /// The value of the receiver's hello or its last hint, in plain bytes.
  public var credit: Int

  /// - Parameter credit: see `credit`; `allows` never falls below `SyncLimits.leastCredit`.
  public init(credit: Int) { self.credit = credit }

  public var bytesInFlight: Int { Int(totalSent - totalAcknowledged) }

  /// Whether a chunk of `bytes` may be sent now. A limit too small for one operation would prevent every
  /// acknowledgement, so that much is always allowed.
  public func allows(_ bytes: Int, limit: Int) -> Bool {
    bytesInFlight + bytes <= max(SyncLimits.leastCredit, min(credit, limit))
  }

  /// - Parameters:
  ///   - lastOrdinal: `ChunkWriter.lastOrdinalTaken` after that chunk.
  ///   - now: the time since any fixed moment.
  public mutating func sent(_ bytes: Int, lastOrdinal: Ordinal, now: Duration = .zero) {
    totalSent += UInt64(bytes)
    // No operation ended in this chunk: its bytes stay in flight until the present one is acknowledged. (Those of
    // the chunk in which that began do not: one chunk is the precision of this window.)
    if let last = sent.last, last.ordinal == lastOrdinal { return }
    if sent.count > 1, totalSent - sent[sent.count - 2].total <= Self.grain { sent.removeLast() }
    sent.append(Sent(ordinal: lastOrdinal, total: totalSent, time: now))
  }

  /// - Returns: the newly acknowledged bytes, and how long ago the last of them were sent; no time where there
  ///   are none.
  @discardableResult
  public mutating func acknowledged(
    through ordinal: Ordinal, now: Duration = .zero
  ) -> (bytes: Int, delay: Duration?) {
    let before = totalAcknowledged
    var delay: Duration?
    while let first = sent.first, first.ordinal <= ordinal {
      totalAcknowledged = first.total
      delay = now - first.time
      sent.removeFirst()
    }
    return (Int(totalAcknowledged - before), delay)
  }
}
