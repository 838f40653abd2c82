import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Raft, majorities")
struct MembersTests {
  static func nodes(_ numbers: some Sequence<Int>) -> [NodeID] { numbers.map { NodeID(UInt64($0)) } }

  /// All sets of at most five voters, alone and joint with sets that overlap them or not.
  static let groups: [Members] = (0...5).flatMap { count in
    (0...4).flatMap { next in
      [1, 3, 6].map { start in
        Members(
          voters: nodes((1...5).prefix(count)), nextVoters: nodes((start..<start + next)),
          learners: nodes([9]))
      }
    }
  }

  /// The definition: more than half of the voters, and of those that will replace them.
  static func isMajority(_ agreeing: Set<NodeID>, of members: Members) -> Bool {
    [members.voters, members.nextVoters].allSatisfy { voters in
      voters.isEmpty || 2 * agreeing.intersection(voters).count > voters.count
    }
  }

  @Test("the majority's value is the greatest that a majority has reached", arguments: groups)
  func majorityValue(members: Members) {
    var random = SplitMix64(seed: 1)
    for _ in 0..<200 {
      var values: [NodeID: Int] = [:]
      for id in members.all { values[id] = Int.random(in: 0...6, using: &random) }
      let reached = (0...6).filter { value in
        Self.isMajority(Set(members.all.filter { (values[$0] ?? 0) >= value }), of: members)
      }
      let expected = members.allVoters.isEmpty ? nil : reached.max()
      #expect(members.majorityValue { values[$0] ?? 0 } == expected, "\(values)")
    }
  }

  @Test("an election is decided once the missing votes cannot change it", arguments: groups)
  func outcome(members: Members) {
    let voters = members.allVoters
    let combinations = Array(repeating: 3, count: voters.count).reduce(1, *)
    for number in 0..<combinations {
      var (rest, votes) = (number, [NodeID: Bool]())
      for voter in voters {
        if rest % 3 > 0 { votes[voter] = rest % 3 == 1 }
        rest /= 3
      }
      let granted = Set(voters.filter { votes[$0] == true })
      let possible = Set(voters.filter { votes[$0] != false })
      let expected: Members.Outcome =
        Self.isMajority(granted, of: members)
        ? .won : Self.isMajority(possible, of: members) ? .undecided : .lost
      #expect(members.outcome { votes[$0] } == expected, "\(votes)")
      #expect(members.isMajority { granted.contains($0) } == (expected == .won))
    }
  }

  @Test("members are listed in order, each once")
  func order() {
    let members = Members(
      voters: Self.nodes([3, 1, 2, 3]), nextVoters: Self.nodes([4, 2]), learners: Self.nodes([7, 5]))
    #expect(members.voters == Self.nodes([1, 2, 3]))
    #expect(members.allVoters == Self.nodes([1, 2, 3, 4]))
    #expect(members.all == Self.nodes([1, 2, 3, 4, 5, 7]))
    #expect(members.isVoter(NodeID(4)) && !members.isVoter(NodeID(5)))
  }
}
