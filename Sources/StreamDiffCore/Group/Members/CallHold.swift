/// Decides how long a member without a leader holds a call, so that the client need not poll for the end of the election.
///
/// Local reads never wait.
package enum CallHold {
  /// Further and larger calls are answered at once, which bounds memory.
  package static let maximumCalls: Int = 1024
  package static let maximumRequestBytes: Int = 64 << 10
  /// Stays well below the five seconds that the bundled client of every release gives an attempt.
  private static let longest: Duration = .seconds(2)

  /// - Parameters:
  ///   - leaderless: how long the member has known no leader. After an election timeout, clients should try other members.
  ///   - timeLeft: until the call's deadline. Half of it remains for the answer.
  /// - Returns: `nil` if the member should answer at once.
  package static func duration(
    leaderless: Duration, reachesQuorum: Bool, timeLeft: Duration?, timers: RaftTimers
  ) -> Duration? {
    let time = min(timers.election - leaderless, longest, timeLeft.map { $0 / 2 } ?? longest)
    return reachesQuorum && time > .zero ? time : nil
  }
}
