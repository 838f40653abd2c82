import StreamDiffCore
import Testing

@Suite("A damaged member withdraws only if another one is known to be whole")
struct WithdrawalRuleTests {
  private struct EmptyLog: RaftLog {
    var firstIndex: LogIndex { LogIndex(1) }
    var lastIndex: LogIndex { .zero }
    func term(at index: LogIndex) -> Term? { index == .zero ? .zero : nil }
  }

  private static func follower() -> RaftCore {
    RaftCore(
      id: NodeID(2), members: MemberHistory(Members(voters: [NodeID(1), NodeID(2), NodeID(3)])),
      hardState: HardState(), lastEntry: .zero, applied: .zero, random: 1, now: .zero)
  }

  private static func beat(_ raft: inout RaftCore, isDamaged: Bool, at milliseconds: Int) {
    var heartbeat = Heartbeat(term: Term(1), commit: .zero, round: 1)
    heartbeat.isDamaged = isDamaged
    raft.receive(.heartbeat(heartbeat), from: NodeID(1), log: EmptyLog(), now: .milliseconds(milliseconds))
  }

  @Test("a follower waits for a heartbeat from after its announcement", arguments: [false, true])
  func follower(leaderIsDamaged: Bool) {
    var (raft, rule) = (Self.follower(), WithdrawalRule())
    #expect(raft.otherCopies(heardSince: .zero) == .unknown)
    Self.beat(&raft, isDamaged: false, at: 100)
    let atOnce = rule.shouldWithdraw(isDamaged: true, raft, now: .milliseconds(110))
    Self.beat(&raft, isDamaged: leaderIsDamaged, at: 400)
    let later = rule.shouldWithdraw(isDamaged: true, raft, now: .milliseconds(400))
    let healed = rule.shouldWithdraw(isDamaged: false, raft, now: .milliseconds(410))
    #expect(!atOnce && later == !leaderIsDamaged && !healed)
  }

  @Test("a repair is futile after three failures in a row without a whole member")
  func futility() {
    var progress = RepairProgress(isDamaged: true, now: .zero)
    let futile = [OtherCopies.unusable, .unusable, .unknown, .unusable, .unusable, .unusable, .whole].map {
      others in
      progress.failed(.other, reason: "no source", others: others, now: .zero)
      return progress.isFutile
    }
    #expect(futile == [false, false, false, false, false, true, false])
  }
}
