import StreamDiffCore
import Testing

@Suite("Agreed roots")
struct GroupRootTests {
  private static let entry = EntryID(LogIndex(7), term: Term(2))

  private static func root(_ name: String) -> GroupRoot {
    GroupRoot(entry: entry, digest: SHA256.digest(Array(name.utf8)))
  }

  /// Reports as a word: one letter for each voter, equal letters for equal roots, capital ones for unjudged copies; a dot for none,
  /// and a minus sign for a voter that needs a copy.
  @Test(
    "a root needs a majority of equal reports; who has not reported is unknown",
    arguments: [
      ("...", "open"), ("a..", "open"), ("ab.", "open"), ("aa.", "a-"), ("aab", "a-3"), ("aba", "a-2"),
      ("abc", "disputed"), ("aaa", "a-"), ("aabb.", "open"), ("aabbc", "disputed"), ("aaabc", "a-45"),
      ("ab...", "open"), ("abc..", "open"), ("abcd.", "disputed"), ("a", "a-"),
      ("aA.", "open"), ("aAb", "disputed"), ("aAa", "a-"), ("aaB", "a-3"), ("AAA", "a-"), ("abA", "disputed"),
      ("aA-", "open"), ("ab-", "disputed"), ("a--", "open"), ("a.-", "open"), ("aa-", "a-"),
      ("aab--", "disputed"),
      ("aaA.b", "open"), ("aaAbb", "disputed"),
    ])
  func majority(reports: String, expected: String) {
    let voters = (1...UInt64(reports.count)).map { NodeID($0) }
    let unable = zip(voters, reports).filter { $0.1 == "-" }.map(\.0)
    var tally = RootTally(at: Self.entry, of: Members(voters: voters), unable: unable)
    for (voter, letter) in zip(voters, reports) where letter.isLetter {
      tally.add(RootReport(Self.root(letter.lowercased()), isUnjudged: letter.isUppercase), from: voter)
    }
    let found =
      switch tally.result {
      case .open: "open"
      case .disputed: "disputed"
      case .agreed(let digest, let differing):
        "\(["a", "b"].first { Self.root($0).digest == digest } ?? "?")-"
          + differing.map { "\($0.rawValue)" }.joined()
      }
    #expect(found == expected)
  }

  @Test("while voters change, both sets have to agree")
  func joint() {
    let members = Members(voters: [1, 2, 3].map { NodeID($0) }, nextVoters: [3, 4, 5].map { NodeID($0) })
    var tally = RootTally(at: Self.entry, of: members)
    for voter in 1...3 as ClosedRange<UInt64> { tally.add(RootReport(Self.root("a")), from: NodeID(voter)) }
    #expect(tally.result == .open)
    tally.add(RootReport(Self.root("a")), from: NodeID(5))
    #expect(tally.result == .agreed(Self.root("a").digest, differing: []))
  }

  @Test("reports about another entry, and of learners, count for nothing")
  func foreign() {
    var tally = RootTally(at: Self.entry, of: Members(voters: [NodeID(1)], learners: [NodeID(2)]))
    tally.add(RootReport(Self.root("a")), from: NodeID(2))
    let other = EntryID(LogIndex(7), term: Term(3))
    tally.add(RootReport(GroupRoot(entry: other, digest: Self.root("a").digest)), from: NodeID(1))
    #expect(tally.result == .open)
  }

  @Test("whatever differs gives another root, and the order of keyspaces does not")
  func digest() throws {
    func keyspace(_ id: UInt32, _ name: String, _ kind: KeyspaceKind = .plain, root: String = "r") throws
      -> GroupRoot.Keyspace
    {
      let record = KeyspaceRecord(id: id, name: try #require(KeyspaceName(name)), kind: kind)
      return GroupRoot.Keyspace(record, root: Self.root(root).digest)
    }
    func root(
      _ spaces: [GroupRoot.Keyspace], at entry: EntryID = Self.entry, members: GroupMembers? = nil,
      sessions: String = "s"
    ) -> Digest {
      GroupRoot(after: entry, members: members, sessions: Self.root(sessions).digest, spaces).digest
    }
    let spaces = [try keyspace(1, "a"), try keyspace(2, "b")]
    #expect(root(spaces) == root(spaces.reversed()))
    let others = [
      root(spaces), root([]), root(spaces, sessions: "t"),
      root(spaces, members: GroupFixture.members(1, 2, 3)),
      root(spaces, at: EntryID(LogIndex(8), term: Term(2))),
      root(spaces, at: EntryID(LogIndex(7), term: Term(3))),
      root([try keyspace(1, "a"), try keyspace(3, "b")]), root([try keyspace(1, "a"), try keyspace(2, "c")]),
      root([try keyspace(1, "a"), try keyspace(2, "b", .directory)]),
      root([try keyspace(1, "a"), try keyspace(2, "b", root: "x")]),
    ]
    #expect(Set(others).count == others.count)
  }
}
