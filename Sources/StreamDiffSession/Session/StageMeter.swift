package import StreamDiffCore
import Synchronization

/// What a session is doing. Its tasks report that, and another thread shows it.
package final class StageMeter: Sendable {
  private struct State {
    var reading: ProgressReading = ProgressReading(.comparing)
    /// A sender's counters at the start of its round.
    var before: (planned: UInt64, rebuilt: UInt64) = (0, 0)
    /// The bytes of a sender's round; 0 until it has planned them all.
    var total: UInt64 = 0
  }

  private let state: Mutex<State> = Mutex(State())

  package init() {}

  package var reading: ProgressReading { state.withLock(\.reading) }

  /// - Parameter total: 0 if it is unknown.
  package func begin(_ activity: ProgressReading.Activity, done: UInt64 = 0, of total: UInt64 = 0) {
    state.withLock { $0.reading = ProgressReading(activity, done: done, of: total) }
  }

  /// Has no effect during another activity.
  package func advance(_ activity: ProgressReading.Activity, by bytes: Int) {
    state.withLock { if $0.reading.activity == activity { $0.reading.done += UInt64(clamping: bytes) } }
  }

  // MARK: A sender's rounds

  func beginRound(of meter: SyncMeter) {
    state.withLock { $0 = State(before: (meter.plannedBytes.value, meter.rebuiltBytes)) }
  }

  /// Notes that the round has planned all its operations.
  func endComparison(of meter: SyncMeter) {
    state.withLock {
      $0.total = meter.plannedBytes.value - $0.before.planned
      $0.reading = ProgressReading(.sending, of: $0.total)
    }
  }

  /// A sender may send while it still compares. It then knows the total only if the receiver is empty.
  package func reading(ofSender meter: SyncMeter, sourceBytes: UInt64) -> ProgressReading {
    let state = state.withLock { $0 }
    let sent = max(meter.rebuiltBytes, state.before.rebuilt) - state.before.rebuilt
    // On a slow link, the bytes in flight take minutes.
    let done = sent - min(sent, UInt64(clamping: meter.bytesInFlight))
    switch state.reading.activity {
    case .sending: return ProgressReading(.sending, done: done, of: state.reading.total)
    case .waitingForServer where done < sent: return ProgressReading(.sending, done: done, of: state.total)
    case .comparing where sent > 0:
      return ProgressReading(.sending, done: done, of: meter.peer?.entries == 0 ? sourceBytes : 0)
    default: return state.reading
    }
  }
}
