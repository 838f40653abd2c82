import StreamDiffCore
import Testing

@Suite("Decisions of a repair")
struct RepairTests {
  private static let mark = EntryID(LogIndex(9), term: Term(1))
  private static let voters = Members(voters: [NodeID(1), NodeID(2), NodeID(3)])

  private static func root(_ content: UInt8) -> GroupRoot {
    GroupRoot(entry: mark, digest: SHA256.digest([content]))
  }

  /// What leader 1, whose state has content 1, does for node 3 after its mark is applied.
  private func step(
    second: UInt8? = nil, verdict: UInt8? = nil, silent: Set<UInt64> = [], isLeader: Bool = true,
    now: Duration = .zero
  ) -> RepairTarget.Step {
    var agreement = RootAgreement(of: NodeID(1), members: Self.voters)
    agreement.reached(Self.mark, members: Self.voters)
    agreement.found(RootReport(Self.root(1)), by: NodeID(1))
    if let second { agreement.found(RootReport(Self.root(second)), by: NodeID(2)) }
    if let verdict { agreement.decided(Self.root(verdict)) }
    let peers = [2, 3].map { (node: UInt64) in
      PeerStatus(
        id: NodeID(node), isVoter: true, match: .zero, lastContact: silent.contains(node) ? nil : now,
        hasRoom: true,
        isLeftBehind: false, needsCopy: node == 3)
    }
    let situation = RepairTarget.Situation(
      isLeader: isLeader, needsRepair: false,
      outlook: GroupOutlook(Self.voters, leader: NodeID(1), peers: peers, now: now), agreement: agreement)
    var target = RepairTarget(now: .zero)
    target.markApplied(at: Self.mark.index)
    return target.next(situation, now: now) { _ in Self.root(1) }
  }

  @Test("a leader offers its state as agreed only after a verdict for its root")
  func agreedTarget() {
    #expect(step() == .wait)
    #expect(step(second: 1) == .wait)
    #expect(step(second: 1, verdict: 1) == .offerAgreed(Self.mark.index))
    #expect(step(second: 2, verdict: 2) == .refuse(.leaderNeedsRepair))
    #expect(step(now: RepairTarget.timeout) == .refuse(.timedOut))
  }

  @Test("without a healthy majority, a leader offers its state unless a voter contradicts it")
  func unjudgedTarget() {
    #expect(step(silent: [2]) == .offerApplied)
    #expect(step(silent: [2, 3]) == .offerApplied)
    #expect(step(second: 2) == .refuse(.disputed))
    #expect(step(silent: [2, 3], isLeader: false) == .refuse(.notLeader))
  }

  @Test("sources come from the group's newest list that contains the leader")
  func sources() {
    func list(_ nodes: [UInt64], version: UInt64, group: UInt64 = 1) -> GroupMembers {
      let members = nodes.map {
        GroupMember(node: NodeID($0), directory: DirectoryID(high: 0, low: $0), address: "h:1")
      }
      return GroupMembers(group: GroupID(high: 0, low: group), version: version, members: members)
    }
    func others(leader: UInt64, _ announced: GroupMembers...) -> [UInt64]? {
      RepairSources(
        for: NodeID(3), leader: NodeID(leader), known: list([1, 2, 3], version: 0), announced: announced)?
        .others.map(\.node.rawValue)
    }
    #expect(others(leader: 1) == [2])
    #expect(others(leader: 3) == nil)
    #expect(others(leader: 4) == nil)
    #expect(others(leader: 4, list([1, 3, 4], version: 2), list([1, 2, 3, 4], version: 1)) == [1])
    #expect(others(leader: 4, list([3, 4], version: 9, group: 2)) == nil)
  }

  @Test("a failure decides what the next attempt reuses, and a finished preparation is not repeated")
  func preparations() {
    var progress = RepairProgress(isDamaged: true, now: .zero)
    progress.failed(.other, reason: "", now: .zero)
    #expect(progress.preparation == .verify)
    let cases: [(RepairProgress.Failure, RepairProgress.Preparation)] = [
      (.other, .reuse), (.wrongRoot, .verify), (.damagedFile, .salvage),
    ]
    for (failure, next) in cases {
      progress.prepared()
      progress.failed(failure, reason: "", now: .zero)
      #expect(progress.preparation == next)
    }
  }

  @Test("failures or silence raise an alarm, and progress clears it")
  func alarm() {
    var progress = RepairProgress(isDamaged: false, now: .zero)
    progress.failed(.other, reason: "no leader", now: .zero)
    #expect(progress.alarm(now: .seconds(60)) == nil)
    progress.failed(.other, reason: "disk full", now: .seconds(60))
    #expect(progress.alarm(now: .seconds(60))?.contains("disk full") == true)
    progress.worked(total: 1, now: .seconds(61))
    #expect(progress.alarm(now: .seconds(62)) == nil)
    #expect(progress.alarm(now: .seconds(61) + RepairProgress.attemptTimeout) != nil)
  }

  @Test("work that is repeated and lost each time is no progress")
  func setbacks() {
    var progress = RepairProgress(isDamaged: true, now: .zero)
    for attempt in 1...RepairProgress.maximumSetbacks {
      #expect(progress.alarm(now: .zero) == nil)
      progress.failed(.damagedFile, reason: "bad block", now: .zero)
      progress.worked(total: UInt64(attempt), now: .zero)
    }
    #expect(progress.alarm(now: .zero)?.contains("bad block") == true)
    #expect(progress.retryDelay > .seconds(1))
  }
}
