import StreamDiffCore
import Synchronization

/// Ends work that was cancelled or makes too little progress. The time between `pause` and `resume` does not count.
package final class WorkLimit: Sendable {
  /// The time that a byte of output earns, and that a change earns by itself.
  private static let timePerByte = Duration.microseconds(1)
  private static let timePerChange = Duration.microseconds(100)

  private struct State {
    /// The time of work that progress has not made up for. Progress earns no time in advance.
    var spent = Duration.zero
    var resumed = ContinuousClock.now
    var isCancelled = false
  }

  private let time: Duration?
  private let state = Mutex(State())

  package init(_ time: Duration?) { self.time = time }

  package func cancel() { state.withLock { $0.isCancelled = true } }
  package func resume() { state.withLock { $0.resumed = .now } }
  package func pause() { state.withLock { $0.spent += .now - $0.resumed } }

  package func advance(by bytes: Int) {
    guard time != nil else { return }
    state.withLock { state in
      let now = ContinuousClock.now
      let earned = Self.timePerChange + Self.timePerByte * bytes
      state.spent = max(.zero, state.spent + (now - state.resumed) - earned)
      state.resumed = now
    }
  }

  package func checkCancellation() throws { if state.withLock(\.isCancelled) { throw CancellationError() } }

  package func check() throws {
    let state = state.withLock { $0 }
    if state.isCancelled { throw CancellationError() }
    if let time, state.spent + (.now - state.resumed) >= time {
      throw RootPatchError("decoding it has made too little progress for \(time)")
    }
  }
}
