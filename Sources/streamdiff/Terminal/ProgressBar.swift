import Glibc
import StreamDiffCore
import Synchronization

/// Shows progress on standard error: as a line that a terminal redraws, or as an occasional line in a log.
enum ProgressBar {
  private struct State {
    /// The phases that are running. Only the last one is shown.
    var phases: [Int] = []
    var nextPhase: Int = 0
    /// Whether the phases belong to one transfer, and so share the schedule.
    var isInTransfer: Bool = false
    var schedule: ProgressSchedule = ProgressSchedule(every: interval)
    var isDrawn: Bool = false

    mutating func erase() { if exchange(&isDrawn, with: false) { Output.note(eraseLine) } }
  }

  private static let eraseLine: String = "\r\u{1b}[K"
  private static let frameTime: Duration = .milliseconds(100)
  /// The time between lines in a log. Tests shorten it with the variable.
  private static let interval: Duration =
    getenv("STREAMDIFF_PROGRESS_INTERVAL").flatMap { TimeSpan(String(cString: $0)) }
    .map { max($0.duration, frameTime) } ?? ProgressSchedule.defaultInterval
  private static let start: ContinuousClock.Instant = .now
  /// Its lock also orders the writes.
  private static let state: Mutex<State> = Mutex(State())

  private static var now: Duration { start.duration(to: .now) }

  /// Runs `body`, whose phases count as one transfer for the lines in a log.
  static func timing<Value>(_ body: () async throws -> Value) async rethrows -> Value {
    state.withLock { ($0.isInTransfer, $0.schedule) = (true, ProgressSchedule(every: interval)) }
    defer { state.withLock { $0.isInTransfer = false } }
    return try await body()
  }

  /// Runs `body` as one phase, and clears the terminal's line at the end.
  static func show<Value>(
    _ read: @escaping @Sendable () -> ProgressReading, isOn: Bool, during body: () async throws -> Value
  ) async rethrows -> Value {
    guard isOn else { return try await body() }
    let phase = beginPhase()
    let painter = Task {
      let isTerminal = Output.isTerminal
      var estimate = ProgressEstimate(read(), window: interval, now: now)
      while true {
        paint(estimate, of: phase, isTerminal: isTerminal)
        try await Task.sleep(for: isTerminal ? frameTime : max(frameTime, interval / 30))
        estimate.add(read(), now: now)
      }
    }
    defer {
      painter.cancel()
      end(phase)
    }
    return try await body()
  }

  /// Lets `write` print whole lines without running into the bar.
  static func makingRoom(for write: () -> Void) {
    state.withLock { state in
      state.erase()
      write()
    }
  }

  private static func beginPhase() -> Int {
    state.withLock { state in
      if state.phases.isEmpty, !state.isInTransfer { state.schedule = ProgressSchedule(every: interval) }
      state.schedule.resume(now: now)
      state.nextPhase += 1
      state.phases.append(state.nextPhase)
      return state.nextPhase
    }
  }

  private static func end(_ phase: Int) {
    state.withLock { state in
      state.phases.removeAll { $0 == phase }
      if state.phases.isEmpty { state.schedule.pause(now: now) }
      state.erase()
    }
  }

  private static func paint(_ estimate: ProgressEstimate, of phase: Int, isTerminal: Bool) {
    state.withLock { state in
      guard state.phases.last == phase else { return }
      if isTerminal {
        Output.note(
          eraseLine
            + ProgressLine(estimate).forTerminal(columns: max(10, Screen.size(of: STDERR_FILENO).columns - 1))
        )
        state.isDrawn = true
      } else if state.schedule.takeLine(now: now) {
        Output.note("streamdiff: \(ProgressLine(estimate).forLog)\n")
      }
    }
  }
}
