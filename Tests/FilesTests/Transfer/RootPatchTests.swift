import Foundation
import Simulator
import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffFiles

@Suite struct RootPatchTests {
  private static let fixture = URL(filePath: #filePath).appending(
    path: "../../../Fixtures/patch-1/update.sdrp"
  )
  .standardized

  private static func noise(_ count: Int, _ random: inout SplitMix64) -> [UInt8] {
    var bytes: [UInt8] = []
    while bytes.count < count { bytes.append(littleEndian: random.next()) }
    return bytes.dropLast(bytes.count - count)
  }

  /// - Returns: the patch's size.
  @discardableResult
  private func roundTrip(
    _ old: PatchedEntries, _ new: PatchedEntries, _ kind: KeyspaceKind, partBytes: Int = 1 << 16
  )
    throws -> Int
  {
    let patch = try old.patch(to: new, kind)
    #expect(try old.applying(patch, kind, partBytes: partBytes).tree.root == new.tree.root)
    return patch.count
  }

  /// Two versions that need every kind of step. The fixture depends on them.
  private static func versions() -> (old: PatchedEntries, new: PatchedEntries) {
    var random = SplitMix64(seed: 1)
    let (text, moved) = (noise(60_000, &random), PatchedEntries.pieces(of: noise(30_000, &random)))
    let paged = (0..<1500).map { [UInt8](littleEndian: UInt32($0)) }
    let edited = PatchedEntries.pieces(of: Array(text[..<30_000]) + [1, 2, 3] + text[30_000...])
    var old = PatchedEntries(files: ["edited": PatchedEntries.pieces(of: text), "old": moved, "paged": paged])
      .entries
    var new = PatchedEntries(files: ["edited": edited, "new": moved, "paged": [[1], [2], [1]] + paged])
      .entries
    old[[1]] = Array(text[..<500])
    new[[1]] = Array(text[1..<500])
    old[[2]] = [2]
    new[[3]] = []
    return (PatchedEntries(old), PatchedEntries(new))
  }

  @Test("a patch that starts with incompressible values is complete if it pays in the end")
  func unpromisingStart() throws {
    var random = SplitMix64(seed: 2)
    let old = PatchedEntries([[0]: [0]])
    var entries = old.entries
    for key in UInt8(1)...10 {
      entries[[key]] = key <= 6 ? Self.noise(1 << 20, &random) : [UInt8](repeating: key, count: 1 << 20)
    }
    let (new, policy) = (PatchedEntries(entries), RootPatchPolicy(patchBytes: 32 << 20))
    let encoder = try RootPatchEncoder(from: old, to: new, kind: .plain)
    let patch = try #require(try encoder.patch(policy: policy, into: PatchSpool(files: .temporary())))
    #expect(patch.file != nil)
    #expect(try old.applying(patch.read(), .plain, partBytes: 1 << 16).tree.root == new.tree.root)
  }

  @Test("a patch of format 1 still decodes") func storedPatch() throws {
    let (old, new) = Self.versions()
    if ProcessInfo.processInfo.environment["REWRITE"] == "1" {
      try Data(old.patch(to: new, .directory)).write(to: Self.fixture)
    }
    #expect(try old.applying(Array(Data(contentsOf: Self.fixture)), .directory).tree.root == new.tree.root)
    #expect(try roundTrip(old, new, .directory, partBytes: 1) < 400)
  }

  @Test("a stored patch with a dense frame still decodes")
  func storedDensePatch() throws {
    var random = SplitMix64(seed: 5)
    let weights = Self.noise(150_000, &random)
    var changed = weights
    for offset in stride(from: 0, to: changed.count, by: 100) {
      changed[offset + Int(random.next() % 100)] &+= 1
    }
    let old = PatchedEntries(files: ["model": PatchedEntries.pieces(of: Self.noise(700, &random) + weights)])
    let new = PatchedEntries(files: ["model": PatchedEntries.pieces(of: Self.noise(1203, &random) + changed)])
    let fixture = Self.fixture.deletingLastPathComponent().appending(path: "dense.sdrp")
    if ProcessInfo.processInfo.environment["REWRITE"] == "1" {
      try Data(old.patch(to: new, .directory)).write(to: fixture)
    }
    for patch in [Array(try Data(contentsOf: fixture)), try old.patch(to: new, .directory)] {
      let decoder = PatchChainDecoder(base: old, kind: .directory, sizes: [UInt64(patch.count)])
      try decoder.decode(patch)
      _ = try decoder.finish(expecting: new.tree.root)
      #expect(try PatchFeature.all(in: patch) == [.denseFrames])
    }
  }

  @Test("a stored patch with a word frame still decodes", arguments: [2, 4])
  func storedWordPatch(width: Int) throws {
    var random = SplitMix64(seed: 7)
    let weights = Self.noise(40_000, &random)
    var changed = weights
    for start in stride(from: 0, to: changed.count, by: width) {
      let number = (0..<width).reduce(Int(random.next() % 8) - 4) {
        $0 + Int(weights[start + $1]) << (8 * $1)
      }
      for byte in 0..<width { changed[start + byte] = UInt8(truncatingIfNeeded: number >> (8 * byte)) }
    }
    let old = PatchedEntries(files: ["model": PatchedEntries.pieces(of: Self.noise(700, &random) + weights)])
    let new = PatchedEntries(files: ["model": PatchedEntries.pieces(of: Self.noise(203, &random) + changed)])
    let fixture = Self.fixture.deletingLastPathComponent().appending(path: "words-\(width).sdrp")
    if ProcessInfo.processInfo.environment["REWRITE"] == "1" {
      try Data(old.patch(to: new, .directory)).write(to: fixture)
    }
    for patch in [Array(try Data(contentsOf: fixture)), try old.patch(to: new, .directory)] {
      #expect(try old.applying(patch, .directory).tree.root == new.tree.root)
      #expect(try PatchFeature.all(in: patch) == [.wordFrames])
    }
  }

  @Test("a decoder that reads ahead emits nothing of a frame that fails its SHA-256") func readingAhead()
    throws
  {
    var random = SplitMix64(seed: 6)
    let old = PatchedEntries([[0]: [0]])
    var entries = old.entries
    for key in UInt8(1)...5 { entries[[key]] = Self.noise(1 << 20, &random) }
    let patch = try old.patch(to: PatchedEntries(entries), .plain)
    func decode(_ patch: [UInt8]) -> (changes: Int, isComplete: Bool) {
      var decoder = RootPatchDecoder(base: old, root: old.tree.root, kind: .plain, readsAhead: true)
      var changes = 0
      try? decoder.decode(patch) { _ in changes += 1 }
      return (changes, decoder.isComplete)
    }
    #expect(decode(patch) == (5, true))
    // A frame holds two values, and zstd stores them as they are.
    for (offset, changes) in [(500_000, 0), (2_500_000, 2), (patch.count - 1, 4)] {
      var damaged = patch
      damaged[offset] ^= 1
      #expect(decode(damaged) == (changes, false))
    }
  }

  @Test("a decoder stops when it is cancelled or out of time") func interruption() throws {
    let (old, new) = Self.versions()
    let patch = try old.patch(to: new, .directory)
    func decoder(within time: Duration) -> PatchChainDecoder {
      PatchChainDecoder(base: old, kind: .directory, sizes: [UInt64(patch.count)], timeLimit: time)
    }
    let (unhurried, cancelled) = (decoder(within: .seconds(3600)), decoder(within: .seconds(3600)))
    try unhurried.decode(patch)
    #expect(try unhurried.finish(expecting: new.tree.root).tree.count == new.tree.count)
    cancelled.cancel()
    #expect(throws: CancellationError.self) { try cancelled.decode(patch) }
    #expect(throws: RootPatchError.self) { try decoder(within: .zero).decode(patch) }
  }

  @Test("no damaged or truncated patch is accepted") func damage() throws {
    var random = SplitMix64(seed: 2)
    let value = Self.noise(200, &random)
    let old = PatchedEntries(files: ["a": [value]])
    let new = PatchedEntries(files: ["a": [value + [1]]])
    let patch = try old.patch(to: new, .directory)
    for offset in patch.indices {
      var damaged = patch
      damaged[offset] ^= 0x81
      #expect(throws: RootPatchError.self) { try old.applying(damaged, .directory) }
      #expect(throws: RootPatchError.self) { try old.applying(Array(patch[..<offset]), .directory) }
    }
    #expect(throws: RootPatchError.self) { try old.applying(patch + [0], .directory) }
    #expect(throws: RootPatchError.self) { try old.applying(patch, .plain) }
    #expect(throws: RootPatchError.self) { try new.applying(patch, .directory) }

    var stale = old
    stale.entries[DirectoryKey.piece([97], SHA256.digest(value))]?[100] ^= 1
    #expect(throws: RootPatchError.self) { try stale.applying(patch, .directory) }
    var limited = RootPatchDecoder(base: old, root: old.tree.root, kind: .directory, outputLimit: 200)
    #expect(throws: RootPatchError.self) { try limited.decode(patch) { _ in Issue.record("it has output") } }
  }

  @Test(
    "directories round-trip, also with entries outside the usual layout", arguments: Seed.chosen(count: 100))
  func directories(seed: Seed) throws {
    var random = SplitMix64(seed: seed.number)
    func number(_ range: ClosedRange<Int>) -> Int { Int.random(in: range, using: &random) }
    func name() -> String { ["", "d/", "e/"][number(0...2)] + "\(number(0...3))" }
    func content() -> [[UInt8]] {
      switch number(0...5) {
      case 0: (0..<number(1000...1300)).map { _ in [UInt8](littleEndian: UInt16(number(0...2000))) }
      case 1: []
      default: PatchedEntries.pieces(of: Self.noise(number(1...50_000), &random))
      }
    }
    func disturbed(_ files: [String: [[UInt8]]]) -> PatchedEntries {
      let usual = PatchedEntries(files: files)
      var entries = usual.entries
      for _ in 0..<number(0...2) where !usual.records.isEmpty {
        let key = usual.records[number(0...usual.records.count - 1)].key
        switch number(0...4) {
        case 0: entries[key] = nil
        case 1: entries[key] = [1]
        case 2: entries[key + [UInt8(number(0...1) * 255)]] = [2]
        case 3: entries[Array(DirectoryKey.path(of: key))] = [3]
        default: entries[DirectoryKey.path(of: key) + [0]] = [1, 3, 0, 0xff, 1, 1, 0, 97]
        }
      }
      return PatchedEntries(entries)
    }
    var files: [String: [[UInt8]]] = [:]
    var old = PatchedEntries([:])
    for _ in 0..<6 {
      for _ in 0..<number(1...4) {
        let (first, second) = (name(), name())
        let pieces = files[first] ?? []
        let cut = number(0...pieces.count)
        switch number(0...4) {
        case 0: files[second] = files.removeValue(forKey: first)
        case 1: files[first] = pieces[cut...] + (files.removeValue(forKey: second) ?? []) + pieces[..<cut]
        case 2: files[first] = pieces[..<cut] + content() + pieces[cut...].dropFirst()
        default: files[first] = content()
        }
      }
      let new = disturbed(files)
      try roundTrip(old, new, .directory, partBytes: number(50...5000))
      old = new
    }
  }

  @Test("plain keyspaces round-trip", arguments: Seed.chosen(count: 25))
  func plain(seed: Seed) throws {
    var maker = EntryMaker(seed: seed.number)
    var entries = maker.entries(600, valueBytes: 0...100)
    let old = PatchedEntries(entries)
    maker.change(&entries, 100)
    entries[[UInt8](repeating: 255, count: Limits.keyBytes)] = [UInt8](repeating: 7, count: Limits.valueBytes)
    try roundTrip(old, PatchedEntries(entries), .plain)
    try roundTrip(old, old, .plain)
    try roundTrip(old, PatchedEntries([:]), .plain)
  }

  @Test("changed values are compressed against the old ones, over several frames") func largeValues() throws {
    var random = SplitMix64(seed: 3)
    let old = Dictionary(uniqueKeysWithValues: (0..<6).map { ([UInt8($0)], Self.noise(500_000, &random)) })
    #expect(try roundTrip(PatchedEntries(old), PatchedEntries(old.mapValues { [1] + $0 }), .plain) < 2000)
  }

  @Test("the base stays aligned in a large file of which every piece changes") func alignment() throws {
    var random = SplitMix64(seed: 4)
    let old = (0..<400).map { _ in Self.noise(FastCDC.maximum - 1, &random) }
    // The first third is deleted up to a piece that stays, and the file is renamed.
    let new = [old[130]] + old[131...].map { $0 + [1] }
    #expect(
      try roundTrip(PatchedEntries(files: ["a": old]), PatchedEntries(files: ["b": new]), .directory) < 20_000
    )
  }
}
