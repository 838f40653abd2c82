import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct PatternMatcherTests {
  /// Runs the plain automaton of each pattern on each name of the path.
  private func reference(_ rules: [(glob: Glob, isException: Bool)], _ path: [UInt8]) -> Bool {
    let characters = Glob.characters(of: path)
    return characters.split(separator: 0x2f, omittingEmptySubsequences: false).contains { name in
      let isDirectory = name.endIndex < characters.count
      let rule = rules.last { glob, _ in
        (isDirectory || !name.isEmpty && !glob.matchesDirectoriesOnly)
          && glob.matches(glob.isAnchored ? characters[..<name.endIndex] : name)
      }
      return rule?.isException == false
    }
  }

  @Test(
    "the compiled matcher agrees with the plain one, in any order of paths",
    arguments: 0..<testSize(8, sample: 3))
  func agreement(seed: Int) throws {
    var random = SplitMix64(seed: seed)
    func pick<Part>(_ counts: ClosedRange<Int>, of parts: [Part]) -> [Part] {
      (0..<Int.random(in: counts, using: &random)).compactMap { _ in parts.randomElement(using: &random) }
    }
    // With the long word, a pattern has about as many states as a compiled one can.
    let long = String(repeating: "c", count: 61)
    let words = [
      "a", "b", "a", "ä", ".", "/", "/", "*", "*", "**", "**/", "?", "[ab]", "[!a]", "[b-ü]", "\\*", "\\/",
      long,
    ]
    let names = ["a", "b", "a", "ä", ".", "/", "/", "*", long].map { Array($0.utf8) } + [[0xc3], [0xff]]
    var outcomes = [0, 0]
    for _ in 0..<300 {
      let texts = pick(1...5, of: [false, false, true]).map {
        (text: pick(1...5, of: words).joined(), isException: $0)
      }.filter { !["/", "//"].contains($0.text) }
      let rules = try texts.map { (glob: try Glob($0), isException: $1) }
      let exclusions = try Exclusions(texts.map { ($1 ? Exclusions.exceptionMark : "") + $0 })
      var path: [[UInt8]] = []
      for _ in 0..<40 {
        path = path.prefix(Int.random(in: 0...path.count, using: &random)) + pick(0...4, of: names)
        let expected = reference(rules, Array(path.joined()))
        outcomes[expected ? 1 : 0] += 1
        try #require(
          exclusions.contains(path.joined()) == expected, "\(texts) and \(printable(path.joined()))")
      }
    }
    #expect(outcomes.allSatisfy { $0 > 1000 })
  }

  @Test("a CR is a character within brackets, and a wrong line end elsewhere")
  func iconFile() throws {
    let exclusions = try Exclusions(ExcludeFile.patterns(in: Array("# macOS\r\nIcon[\r]\r\n".utf8)))
    #expect(exclusions.contains("a/Icon\r".utf8) && !exclusions.contains("a/Icons".utf8))
    #expect(throws: ConfigurationText.Problem.self) {
      try ExcludeFile.patterns(in: Array("*.[oa]\r*.[ch]\r".utf8))
    }
  }
}

@Suite struct FilteredTreesTests {
  private let builds = AsyncCondition<[String]>([])

  private static func tree(_ key: String) -> MerkleTree {
    var builder = MerkleTreeBuilder()
    builder.append(key: Array(key.utf8), digest: SHA256.digest(Array(key.utf8)), valueBytes: 1)
    return builder.finish()
  }

  private func read(
    _ pattern: String, of content: String = "whole", in trees: FilteredTrees, fails: Bool = false
  ) async throws {
    let whole = Self.tree(content)
    let found = try await trees.tree(
      for: .init(root: whole.root, without: Exclusions([pattern]), isDirectory: true), of: whole
    ) {
      builds.withLock { $0.append(pattern) }
      await Task.yield()
      if fails { throw CancellationError() }
      return Self.tree(content + pattern)
    }
    #expect(found.root == Self.tree(content + pattern).root)
  }

  @Test func aCrowdBuildsOnceAfterAFailure() async throws {
    let trees = FilteredTrees()
    await #expect(throws: CancellationError.self) { try await read("a", in: trees, fails: true) }
    try await withThrowingDiscardingTaskGroup { group in
      for _ in 0..<50 { group.addTask { try await read("a", in: trees) } }
    }
    #expect(builds.withLock { $0 } == ["a", "a"])
  }

  @Test func otherContentAndOtherBytesHaveTheirOwnTrees() async throws {
    let trees = FilteredTrees()
    for (pattern, content) in [("ä", "one"), ("ä", "two"), ("a\u{308}", "two")] {
      try await read(pattern, of: content, in: trees)
    }
    #expect(builds.withLock { $0.count } == 3)
  }

  @Test(arguments: [(2, 100), (100, 2)]) func theLeastRecentlyUsedTreeLeaves(entries: Int, leaves: Int)
    async throws
  {
    let trees = FilteredTrees(maximumEntries: entries, maximumLeaves: leaves)
    for pattern in ["a", "b", "a", "c", "a", "b"] { try await read(pattern, in: trees) }
    #expect(builds.withLock { $0 } == ["a", "b", "c", "b"])
  }
}
