/// Decides when a client that waits for a rollout asks for its next status.
///
/// A member holds each query until a report of the keyspace changes. In a large fleet that happens all the time, and each answer
/// lists every machine, so the client also pauses.
package enum RolloutPace {
  /// A machine falls silent, and a channel moves, without any report. A held query ends after this time to show that.
  package static let longestHold: Duration = .seconds(1)
  package static let pauses: ClosedRange<Duration> = .milliseconds(200) ... .seconds(2)
  /// A client pauses this many times as long as its last call took, so that it keeps no member busy.
  private static let pauseFactor: Int = 5
  private static let pausePerReport: Duration = .milliseconds(1)

  /// - Parameters:
  ///   - status: `nil` if the call has failed.
  ///   - callTime: includes the time for which the member has held the query.
  package static func pause(after status: RolloutStatus?, callTime: Duration) -> Duration {
    let work = callTime - (status?.heldTime ?? .zero)
    let polling = min(max(work * pauseFactor, pauses.lowerBound), pauses.upperBound)
    guard let status, status.revision != nil else { return polling }
    let reports = max(status.counts.total, status.members.reduce(0) { $0 + $1.reports })
    return min(polling, pausePerReport * reports)
  }

  /// The least time between two surveys by which the leader judges the fleet.
  package static func verdictPause(reports: Int) -> Duration { .seconds(1) + pausePerReport * reports }

  /// The time between those surveys while no report changes. Only they notice a silent machine or a stopped mirror.
  package static func idleVerdictPause(reports: Int) -> Duration {
    .seconds(5) + pausePerReport * reports * 2
  }

  /// The leader surveys for at most half of the time while it advances a rollout in batches.
  package static func leaderPause(afterSurveyOf time: Duration) -> Duration {
    min(time, pauses.upperBound)
  }
}
