import Glibc
import Synchronization

/// Keeps a database from flushing newer writes until a `Checkpoint` has linked its files.
///
/// A closed gate opens by itself after `timeout`, so that a checkpoint that hangs cannot stop writes.
final class FlushGate: Sendable {
  private static let timeout = Duration.seconds(5)

  private struct State {
    var closedUntil: ContinuousClock.Instant?
    var flushes = 0
    var isClosed: Bool { closedUntil.map { .now < $0 } ?? false }
  }

  private let state = Mutex(State())

  var isClosed: Bool { state.withLock { $0.isClosed } }

  /// Waits for running flushes and for the previous checkpoint.
  /// - Returns: the ticket for `open`.
  func close() -> ContinuousClock.Instant {
    waitUntilOpen()
    let ticket = ContinuousClock.now + Self.timeout
    state.withLock { $0.closedUntil = ticket }
    wait { $0.flushes == 0 || !$0.isClosed }
    return ticket
  }

  func open(_ ticket: ContinuousClock.Instant) {
    state.withLock { if $0.closedUntil == ticket { $0.closedUntil = nil } }
  }

  func waitUntilOpen() { wait { !$0.isClosed } }

  func beginFlush() {
    wait { state in
      guard !state.isClosed else { return false }
      state.flushes += 1
      return true
    }
  }

  func endFlush() { state.withLock { $0.flushes -= 1 } }

  private func wait(until condition: (inout State) -> Bool) {
    while !state.withLock({ condition(&$0) }) { usleep(500) }
  }
}
