import StreamDiffCore
import StreamDiffStorage

/// What the node does about bytes that its replica cannot read.
struct DamageResponse {
  /// Time between two attempts at a read that has halted the replica.
  static let retryPause: Duration = .seconds(1)
  /// How long a member's report of a whole state is believed.
  private static let reportLifetime: Duration = .seconds(3)

  private var rule: WithdrawalRule = WithdrawalRule()
  /// When to read the log's damaged pack again; `nil` if the replay has met none.
  private(set) var nextRetry: Duration?

  /// Announces this member's damage, and publishes what is known of the others.
  /// - Returns: a withdrawal if the state is damaged and another member can repair it.
  mutating func withdrawal(_ raft: inout RaftCore, _ status: ReplicaStatus, now: Duration) -> Node.Withdrawal?
  {
    let damage = status.repair.damage
    let halt = status.halt.flatMap { $0.isDamage ? $0 : nil }
    raft.isDamaged = halt != nil || damage != .none
    // A halted member goes on logging and voting.
    if halt != nil { raft.yieldsLeadership = true }
    status.repair.otherCopies = raft.otherCopies(heardSince: now - Self.reportLifetime)
    guard !raft.needsCopy else { return nil }
    let reason = halt ?? Self.reason(for: damage)
    guard rule.shouldWithdraw(isDamaged: reason != nil, raft, now: now), let reason else { return nil }
    return Node.Withdrawal(cause: .unreadable, reason: reason)
  }

  /// Has the replica opened again once the pack that has stopped its replay can be read.
  mutating func retryReplay(of feed: StateFeed, from log: NodeLog, _ status: ReplicaStatus, now: Duration) {
    guard feed.obstacle?.isPackDamage == true, now >= nextRetry ?? now else { return }
    if nextRetry != nil, feed.canReadNext(from: log) { status.requestReopening(.replay) }
    nextRetry = now + Self.retryPause
  }

  private static func reason(for damage: RepairStatus.Damage) -> ReplicaError? {
    guard case .found(let error) = damage else { return nil }
    return ReplicaError(
      .unavailable,
      "the state of this member is damaged: it answers nobody until a copy of another member has taken its place: \(error)"
    )
  }
}
