import Logging
import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport

/// Runs the event hook for one event at a time, so that a slow or failing command delays nothing else.
final class EventHook: Sendable {
  private struct State {
    var backlog: EventBacklog = EventBacklog()
    /// Whether events have been dropped since the backlog was last empty.
    var isOverflowing: Bool = false
  }

  private let hooks: ServerHooks
  private let logger: Logger
  private let state: AsyncCondition<State> = AsyncCondition(State())
  private let failures: Count = Count()
  private let dropped: Count = Count()

  init(_ hooks: ServerHooks, logger: Logger) {
    self.hooks = hooks
    self.logger = logger
  }

  func add(_ event: FleetEvent) {
    let startsOverflow = state.update { state in
      guard state.backlog.add(event) != nil else { return false }
      dropped.add(1)
      return !exchange(&state.isOverflowing, with: true)
    }
    guard startsOverflow else { return }
    logger.warning("the event hook is \(EventBacklog.capacity) events behind, and misses the oldest ones")
  }

  /// Runs until the task is cancelled, which also ends the running command.
  func run() async throws {
    while true {
      let event = try await state.waitUnlessCancelled { state in
        if state.backlog.count == 0 { state.isOverflowing = false }
        return state.backlog.takeFirst()
      }
      do {
        try await hooks.announcing(event)
      } catch {
        try Task.checkCancellation()
        failures.add(1)
        let subject = event.keyspace.map { " in \($0)" } ?? ": \(event.text)"
        logger.warning("\(ClientFailure(error).detail); its event was: \(event.kind.rawValue)\(subject)")
      }
    }
  }

  func report(to report: inout StatusReport) {
    report.add(
      .counter("event_hook_failures", "Runs of the event hook that failed or timed out."), failures.value)
    report.add(
      .counter("event_hook_dropped", "Events that the hook has missed because its queue was full."),
      dropped.value)
  }
}
