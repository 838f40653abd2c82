import Foundation
import Simulator
import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffSession

/// Patches of files whose lists are read by pages or built in a file.
@Suite struct LongListTests {
  private typealias Files = [String: [[UInt8]]]

  private static let fixture = URL(filePath: #filePath).appending(path: "../../../Fixtures/patch-1/long.sdrp")
    .standardized

  /// Lists of over 1,200 pieces are long.
  private static var low: PieceListLimits {
    var limits = PieceListLimits()
    (limits.held, limits.short) = (100, 1200)
    return limits
  }

  private static func pieces(_ numbers: some Sequence<Int>) -> [[UInt8]] {
    numbers.map { [UInt8](littleEndian: UInt32($0)) }
  }

  private func encode(
    from old: PatchedEntries, to new: PatchedEntries, _ limits: PieceListLimits = PieceListLimits()
  ) throws -> [UInt8] {
    var bytes: [UInt8] = []
    let encoder = try RootPatchEncoder(from: old, to: new, kind: .directory, limits: limits)
    try encoder.encode { part, _ in bytes += part }
    return bytes
  }

  @Test("lists in pages and in memory give the same patch", arguments: Seed.chosen(count: 6))
  func paging(seed: Seed) throws {
    var random = SplitMix64(seed: seed.number)
    func number(_ range: ClosedRange<Int>) -> Int { Int.random(in: range, using: &random) }
    // About a tenth of the pieces are repeated.
    func content(_ count: Int) -> [[UInt8]] { Self.pieces((0..<count).map { _ in number(0...30_000) }) }
    let before: Files = ["a": content(number(4200...5500)), "b": content(number(900...1500))]
    var edited = before["a"] ?? []
    for _ in 0..<number(1...8) {
      let start = number(0...edited.count)
      let inserted = [content(number(0...300)), Array((before["b"] ?? []).prefix(number(0...400)))]
      edited.replaceSubrange(
        start..<min(edited.count, start + number(0...300)), with: inserted[number(0...1)])
    }
    let cut = number(0...edited.count)
    let old = PatchedEntries(files: before)
    let new = PatchedEntries(files: [["a", "c"][number(0...1)]: Array(edited[cut...] + edited[..<cut])])
    var paged = PieceListLimits()
    paged.held = number(0...1100)
    let patch = try encode(from: old, to: new, paged)
    #expect(try patch == encode(from: old, to: new))
    #expect(try old.applying(patch, .directory, limits: paged).tree.root == new.tree.root)
  }

  private static let changes: [(old: Files, new: Files, isLong: Bool)] = {
    let (long, short) = (pieces(0..<1201), pieces(0..<1200))
    return [
      (["a": short], ["a": pieces(1...1200)], false),
      (["a": long, "b": [[1]]], ["a": long, "b": [[2]]], false),
      (["a": long, "b": [[1]]], ["b": [[1]]], false),
      (["a": short], ["a": long], true),
      (["a": long], ["a": short], true),
      (["a": long], ["a": [[1]]], true),
      (["a": long], ["b": short], true),
      (["a": long], ["b": [[1]] + long], true),
    ]
  }()

  @Test("a file whose list exceeds the limit travels as single entries", arguments: changes.indices)
  func longestList(change: Int) throws {
    let (before, after, isLong) = Self.changes[change]
    let (old, new) = (PatchedEntries(files: before), PatchedEntries(files: after))
    var limited = Self.low
    limited.longest = limited.short

    let patch = try encode(from: old, to: new, Self.low)
    #expect(patch.count < 400)
    let patched = try old.applying(patch, .directory, limits: Self.low)
    #expect(patched.tree.root == new.tree.root)

    let plain = try encode(from: old, to: new, limited)
    #expect((plain != patch) == isLong)
    #expect(try old.applying(plain, .directory, limits: limited).tree.root == new.tree.root)
    guard isLong else { return }
    var decoder = RootPatchDecoder(base: old, root: old.tree.root, kind: .directory, limits: limited)
    #expect(throws: RootPatchError.self) {
      try decoder.decode(patch) { _ in }
      try decoder.finish()
    }
  }

  @Test("only a list beyond the limit of memory needs a temporary file") func spillDirectory() throws {
    let old = PatchedEntries(files: ["a": [[1]]])
    func decode(pieces: Int) throws {
      let patch = try encode(from: old, to: PatchedEntries(files: ["a": Self.pieces(0..<pieces)]))
      var decoder = RootPatchDecoder(
        base: old, root: old.tree.root, kind: .directory,
        spillDirectory: try ScratchDirectory().sub("absent"),
        limits: Self.low)
      try decoder.decode(patch) { _ in }
      try decoder.finish()
    }
    try decode(pieces: 100)
    #expect(throws: FileError.self) { try decode(pieces: 101) }
  }

  @Test("a stored patch with a file of over 2²⁰ pieces still decodes") func storedPatch() throws {
    let part = Self.pieces(0..<1024)
    let old = PatchedEntries(files: ["model": part])
    if ProcessInfo.processInfo.environment["REWRITE"] == "1" {
      let new = PatchedEntries(files: ["model": repeatElement(part, count: 1024).joined() + [[1], [2], [1]]])
      try Data(encode(from: old, to: new)).write(to: Self.fixture)
    }
    let new = try old.applying(Array(Data(contentsOf: Self.fixture)), .directory)
    let record = try #require(new.entries[Array("model".utf8) + [0]])
    #expect(Array(record[6..<14]) == [UInt8](littleEndian: UInt64(4 << 20 + 3)))
  }
}
