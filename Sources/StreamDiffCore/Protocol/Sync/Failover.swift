/// Decides where and when a client makes the next attempt of an operation that failed, and when it gives up.
///
/// Attempts come in rounds. A round tries every server of the list once, without a wait, and goes to the leader as soon
/// as a replica names it. A wait stands between two rounds: about 100 ms while the servers respond and have no leader,
/// otherwise ever longer. So no server gets more than 20 attempts a second without progress. A server that many clients
/// are waiting for can end a round early and ask for a longer wait; see `RetryPacer`.
public struct Failover<Server: Hashable & Sendable>: Sendable {
  /// How an attempt failed.
  public enum Failure: Hashable, Sendable {
    /// The server sent no byte: nobody listens there, or the network is down.
    case unreachable
    /// The connection broke, or what it brought was damaged.
    case broken
    /// The server is connected and did not respond in time.
    case silent
    /// The server responds and cannot serve now: its group has no leader, or it shuts down.
    case unavailable
    /// The server responds and names the replica that leads its group.
    case notLeader(Server)
  }

  public enum Step: Hashable, Sendable {
    case connect(Server, after: Duration)
    case giveUp
  }

  /// Time between two rounds while servers respond and none leads. An election takes about a second.
  public static var pollInterval: Duration { .milliseconds(100) }
  /// How long servers that respond may be without a leader.
  public static var leaderlessPatience: Duration { .seconds(8) }
  /// Replaces `leaderlessPatience` once a server has asked for a longer wait, because a crowd takes longer to serve.
  package static var crowdTimeout: Duration { .seconds(20) }
  /// The longest wait that a server can ask for.
  package static var maximumPushback: Duration { .seconds(4) }
  /// No round follows after this time without a byte from any server.
  public static var silencePatience: Duration { .seconds(30) }
  /// Limit of named leaders that are followed in one round.
  public static var followedLeaders: Int { 3 }

  /// Further servers, which a round tries after all of the list. They may change between attempts.
  package var fallbacks: [Server] = []

  private let servers: [Server]
  private let isPatient: Bool
  private var progress: UInt64 = 0
  /// Counts the rounds without progress in which no server responded.
  private var backoff = Backoff.reconnect
  private var leaderlessTimeout = Self.leaderlessPatience
  private var leaderlessSince: Duration?
  private var lastHeard = Duration.zero
  private var round = Round()

  private struct Round {
    var tried: Set<Server> = []
    /// Servers that another one overtook while the client was connecting.
    var slow: Set<Server> = []
    var followed = 0
    /// Whether a server responded and could not name a leader that was not tried yet.
    var isLeaderless = false
    var hasSilent = false
    var first: Server?
    /// The wait that a server has asked for.
    var pushback: Duration?
  }

  /// - Parameters:
  ///   - servers: at least one, in the order to try them.
  ///   - isPatient: whether other rounds follow the first.
  public init(_ servers: [Server], isPatient: Bool = true) {
    precondition(!servers.isEmpty, "a client needs a server")
    (self.servers, self.isPatient) = (servers, isPatient)
  }

  /// Notes that another server responded before `server` did. This round returns to it only if it is named as the leader.
  package mutating func bypassed(_ server: Server) { round.slow.insert(server) }

  /// Whether this round follows no further redirect.
  package var hasFollowedAllLeaders: Bool { round.followed >= Self.followedLeaders }

  /// Lets this round try `server` once more, because the client now has another request for it.
  package mutating func retry(_ server: Server) { round.tried.remove(server) }

  /// Notes that the response of the failed attempt asks for a wait. Call it before `failed`. The client still follows a
  /// named leader at once, but tries no further server of its list before it has waited.
  package mutating func pushedBack(by delay: Duration) {
    guard isPatient else { return }
    round.pushback = min(max(delay, Self.pollInterval), Self.maximumPushback)
    leaderlessTimeout = Self.crowdTimeout
  }

  /// Notes a failed attempt.
  ///
  /// - Parameters:
  ///   - server: where it was made; a leader that was followed need not be in the list.
  ///   - progress: any number that rises with what is done. Progress makes the patience begin anew, so that a long
  ///     transfer may be interrupted any number of times.
  ///   - now: time since the operation began.
  /// - Returns: what to do next.
  public mutating func failed(
    _ failure: Failure, at server: Server, progress: UInt64 = 0, now: Duration,
    using random: inout some RandomNumberGenerator
  ) -> Step {
    if progress > self.progress {
      (self.progress, leaderlessSince, round) = (progress, nil, Round())
      leaderlessTimeout = Self.leaderlessPatience
      backoff.reset()
    }
    if failure != .unreachable { lastHeard = now }
    round.tried.insert(server)
    let first = round.first ?? server
    round.first = first
    switch failure {
    case .unreachable, .broken: break
    case .silent: round.hasSilent = true
    case .unavailable: round.isLeaderless = true
    case .notLeader(let leader):
      // A leader that was tried in this round is down or deposed, and the others do not know yet.
      if !round.tried.contains(leader), round.followed < Self.followedLeaders {
        round.followed += 1
        return .connect(leader, after: .zero)
      }
      round.isLeaderless = true
    }
    if round.pushback == nil, let next = untried(after: server) { return .connect(next, after: .zero) }
    guard isPatient, now - lastHeard < Self.silencePatience, let wait = endRound(now: now, using: &random)
    else { return .giveUp }
    // Rounds that end early start at each server in turn, so that none is left out.
    let hasEndedEarly = round.pushback != nil
    round = Round()
    let next = hasEndedEarly ? untried(in: servers + fallbacks, after: first) : untried(after: server)
    return .connect(next ?? server, after: wait)
  }

  private func untried(after server: Server) -> Server? {
    untried(in: servers, after: server) ?? untried(in: fallbacks, after: server)
  }

  /// The first server of a list, from the one behind `server` on and around, that this round has not tried.
  private func untried(in servers: [Server], after server: Server) -> Server? {
    let next = (servers.firstIndex(of: server) ?? -1) + 1
    return (servers[next...] + servers[..<next]).first {
      !round.tried.contains($0) && !round.slow.contains($0)
    }
  }

  /// - Returns: how long to wait before the next round; `nil`: none follows.
  private mutating func endRound(now: Duration, using random: inout some RandomNumberGenerator) -> Duration? {
    if round.isLeaderless || round.pushback != nil {
      let since = leaderlessSince ?? now
      leaderlessSince = since
      guard now - since < leaderlessTimeout else { return nil }
      return Backoff.jittered(round.pushback ?? Self.pollInterval, using: &random)
    }
    leaderlessSince = nil
    // Do not start another round after a server has timed out.
    guard !round.hasSilent, !backoff.isExhausted else { return nil }
    return backoff.next(using: &random)
  }
}
