import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffFiles

@Suite struct VersionPatchScopeTests {
  /// Sizes are in megabytes, and 0 stands for a deletion. Paths that start with `x` are excluded.
  /// - Parameters:
  ///   - receiver: how the source differs from the receiver.
  ///   - base: how it differs from the base.
  private func choose(
    receiver: [String: Int], base: [String: Int], renames: [String: String] = [:], estimate: Int = 100
  )
    -> (restored: [String], omitted: [String])?
  {
    func names(_ paths: some Sequence<[UInt8]>) -> [String] {
      paths.map { String(decoding: $0, as: UTF8.self) }.sorted()
    }
    var scope = VersionPatchScope(kind: .directory)
    scope.add(
      receiver.map {
        PlannedOperation(
          key: Array($0.utf8) + [0], change: $1 == 0 ? .delete : .put(valueBytes: $1 << 20), expectation: .any
        )
      })
    let choice = scope.choose(
      in: PatchFootprint(
        base.map { .init(path: Array($0.utf8), before: 1, oldBytes: 1, isDeleted: $1 == 0) }),
      putBytes: Dictionary(uniqueKeysWithValues: base.map { (Array($0.utf8), $1 << 20) }),
      renames: Dictionary(uniqueKeysWithValues: renames.map { (Array($0.utf8), Array($1.utf8)) }),
      excluding: { $0.starts(with: "x".utf8) }, estimate: { _ in estimate << 20 })
    return choice.map { (names($0.restored.map(\.path)), names($0.omitted)) }
  }

  @Test("the patch brings what the receiver lacks, and touches nothing else") func scope() {
    let choice = choose(
      receiver: ["model": 10, "reverted": 5, "stray": 0],
      base: ["model": 10, "arrived": 50, "dropped": 0, "x": 0])
    #expect(
      choice?.restored == ["dropped", "model", "reverted", "stray"] && choice?.omitted == ["arrived", "x"])
  }

  @Test("a file of which the receiver has a closer version is patched only if that is small") func closer() {
    let receiver = ["model": 10, "small": 1]
    #expect(choose(receiver: receiver, base: ["model": 100], estimate: 2)?.omitted == [])
    #expect(choose(receiver: receiver, base: ["model": 100], estimate: 90)?.omitted == ["model"])
  }

  @Test("both names of a rename that the base cannot explain are left to the comparison") func rename() {
    let choice = choose(
      receiver: ["new": 10, "old": 0, "small": 1], base: ["new": 10], renames: ["new": "old"])
    #expect(choice?.restored == ["small"] && choice?.omitted == ["new"])
  }

  @Test("a server takes files from at most four versions, and only from the base's if it has that")
  func search() throws {
    var offer = PatchOffer(base: numberedRoot(9))
    offer.mayUseVersion = true
    var hello = Hello(role: .receiver, keyspace: .default)
    let roots = (0..<8).map { numberedRoot($0) }
    #expect(VersionSearch(for: offer, among: roots, at: hello) == nil)
    hello.kind = .directory
    var search = try #require(VersionSearch(for: offer, among: roots, at: hello))
    let found = [5, 1, 8, 2, 3, 4, 5].enumerated().map { path, version in
      search.find([UInt8(path)]) { $0 == version }
    }
    #expect(found == [true, true, false, true, true, false, true] && search.found[5] == [[0], [6]])
    #expect(VersionSearch(for: offer, among: roots + [offer.base], at: hello)?.likeliest == 8)
  }

  @Test("deletions alone need no patch") func deletions() {
    #expect(choose(receiver: ["gone": 0], base: ["gone": 0, "arrived": 1]) == nil)
  }
}
