import StreamDiffCore
import StreamDiffPublish
import Testing

@Suite struct ChangedContentTests {
  @Test("Changed content has the records and the root of a full copy", arguments: [0, 30, 5000])
  func equalsCopy(size: Int) throws {
    var random = SplitMix64(seed: UInt64(size))
    var entries: [String: String] = Dictionary(uniqueKeysWithValues: (0..<size).map { ("k\($0)", "base") })
    var content = ChangedContent(ModelKeyspace(entries))
    var hasher = SHA256()
    for round in 0..<4 {
      var changes: [DigestChange] = []
      for number in (0..<size + 50).shuffled(using: &random).prefix(round == 2 ? size : 20) {
        let value: String? = Int.random(in: 0..<3, using: &random) == 0 ? "round \(round)" : nil
        entries["k\(number)"] = value
        changes.append(
          VersionChange(key: Array("k\(number)".utf8), value: value.map { Array($0.utf8) }).digested(
            using: &hasher))
      }
      content = try content.applying(changes)
      let copy = ModelKeyspace(entries)
      #expect(content.tree.root == copy.tree.root)
      for (lower, upper, limit) in [("", nil, Int.max), ("k2", "k4", 7), ("k11", "k12", 1000)] {
        let (lower, upper) = (Array(lower.utf8), upper.map { (text: String) in Array(text.utf8) })
        var (found, expected): ([DigestRecord], [DigestRecord]) = ([], [])
        try content.readRecords(from: lower, to: upper, limit: limit, into: &found)
        copy.readRecords(from: lower, to: upper, limit: limit, into: &expected)
        #expect(found == expected)
      }
    }
  }
}
