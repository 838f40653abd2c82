/// Decides when a transfer writes its next line of progress to a log: after each interval of work, whatever the phases.
/// The time between phases does not count, such as that of a user's command.
package struct ProgressSchedule: Sendable {
  package static let defaultInterval: Duration = .seconds(30)

  private let interval: Duration
  /// The work since the last line was due.
  private var worked: Duration = .zero
  /// Up to when `worked` counts; `nil` between phases.
  private var counted: Duration?

  package init(every interval: Duration) { self.interval = interval }

  package mutating func resume(now: Duration) { counted = counted ?? now }

  package mutating func pause(now: Duration) {
    if let start = counted.take() { worked += now - start }
  }

  /// A process that was suspended for many intervals writes one line.
  package mutating func takeLine(now: Duration) -> Bool {
    guard let start = counted else { return false }
    (worked, counted) = (worked + (now - start), now)
    guard worked >= interval else { return false }
    worked = worked < interval * 2 ? worked - interval : .zero
    return true
  }
}
