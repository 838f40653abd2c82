import StreamDiffCore
import Testing

@Suite("What a replica learns from agreed roots")
struct RootAgreementTests {
  private static let members = Members(voters: [1, 2, 3].map { NodeID($0) })

  private static func root(_ index: UInt64, _ name: String) -> GroupRoot {
    GroupRoot(entry: EntryID(LogIndex(index), term: Term(1)), digest: SHA256.digest(Array(name.utf8)))
  }

  private static func agreement(at index: UInt64) -> RootAgreement {
    var agreement = RootAgreement(of: NodeID(1), members: members)
    agreement.reached(root(index, "").entry, members: members)
    return agreement
  }

  @Test(
    "a replica is whole or differs, whichever comes first: its own root or the verdict",
    arguments: [true, false])
  func standing(verdictFirst: Bool) {
    for (own, expected) in [
      ("a", RootAgreement.Standing.whole(Self.root(5, "").entry)), ("b", .differs(from: Self.root(5, "a"))),
    ] {
      var agreement = Self.agreement(at: 5)
      #expect(agreement.standing == .unknown && agreement.isOpen && agreement.own == nil)
      if verdictFirst { agreement.decided(Self.root(5, "a")) }
      agreement.found(RootReport(Self.root(5, own)), by: NodeID(1))
      if !verdictFirst { agreement.decided(Self.root(5, "a")) }
      #expect(agreement.standing == expected && !agreement.isOpen)
    }
  }

  @Test("a verdict about another mark judges nobody, and older news change nothing")
  func others() {
    var agreement = Self.agreement(at: 5)
    agreement.found(RootReport(Self.root(5, "a")), by: NodeID(1))
    agreement.decided(Self.root(4, "b"))
    #expect(agreement.standing == .unknown && agreement.isOpen)
    agreement.reached(Self.root(3, "").entry, members: Self.members)
    agreement.found(RootReport(Self.root(4, "c")), by: NodeID(1))
    #expect(agreement.mark == Self.root(5, "").entry && agreement.own == RootReport(Self.root(5, "a")))
  }

  @Test("a leader counts only what was found at the last mark, also what came before it had applied that")
  func tally() {
    var agreement = Self.agreement(at: 5)
    agreement.found(RootReport(Self.root(5, "a")), by: NodeID(1))
    agreement.found(RootReport(Self.root(9, "b")), by: NodeID(2))
    #expect(agreement.tally() == .open)
    agreement.reached(Self.root(9, "").entry, members: Self.members)
    #expect(agreement.tally() == .open && agreement.own == nil)
    agreement.found(RootReport(Self.root(9, "b")), by: NodeID(3))
    #expect(agreement.tally() == .agreed(Self.root(9, "b").digest, differing: []))
  }
}
