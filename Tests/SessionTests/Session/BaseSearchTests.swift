import StreamDiffCore
import Synchronization
import Testing
@testable import FilesSupport
import StreamDiffSession

/// Counts the bytes of the pieces that are read from each file, and may fail for one file.
private final class WatchedBase: SyncSource {
  private let content: PatchedEntries
  private let changedPath: String?
  private let reads = Mutex<[String: Int]>([:])

  init(_ content: PatchedEntries, changedPath: String? = nil) {
    (self.content, self.changedPath) = (content, changedPath)
  }

  var index: LogIndex { .zero }
  var tree: MerkleTree { content.tree }

  func readBytes(of path: String) -> Int { reads.withLock { $0[path, default: 0] } }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]) {
    content.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    for key in keys where key.drop(while: { $0 != 0 }).starts(with: [0, 2]) {
      let path = String(decoding: key.prefix { $0 != 0 }, as: UTF8.self)
      reads.withLock { $0[path, default: 0] += content.entries[key]?.count ?? 0 }
      if path == changedPath { throw SyncLocalError(.sourceChanged, "\(path) has changed") }
    }
    try content.readValues(of: keys, visit)
  }
}

@Suite struct BaseSearchTests {
  private static func noise(_ count: Int, seed: UInt64) -> [UInt8] {
    var (random, bytes) = (SplitMix64(seed: seed), [UInt8]())
    while bytes.count < count { bytes.append(littleEndian: random.next()) }
    return bytes
  }

  private static func stepped(_ bytes: [UInt8]) -> [UInt8] {
    var bytes = bytes
    for offset in stride(from: 0, to: bytes.count, by: 301) { bytes[offset] &+= 1 }
    return bytes
  }

  private static func content(_ files: [String: [UInt8]]) -> PatchedEntries {
    PatchedEntries(files: files.mapValues(PatchedEntries.pieces))
  }

  private let kept = noise(400_000, seed: 1)
  private let own = noise(400_000, seed: 2)

  private func patch(
    from base: WatchedBase, to new: PatchedEntries, omitting omitted: Set<[UInt8]> = [], searches: Bool = true
  ) throws -> RootPatch {
    let encoder = try RootPatchEncoder(
      from: base, to: new, kind: .directory, omitting: omitted, searches: searches)
    return try #require(
      try encoder.patch(policy: RootPatchPolicy(patchBytes: 1 << 30), into: PatchSpool(files: nil)))
  }

  @Test("nothing is spent on the search where the first guess works") func firstGuess() throws {
    let base = WatchedBase(Self.content(["kept": kept, "own": own]))
    let patch = try patch(from: base, to: Self.content(["kept": kept, "own": Self.stepped(own)]))
    #expect(patch.byteCount < 5000 && base.readBytes(of: "kept") == 0)
    #expect(base.readBytes(of: "own") == own.count)
    #expect(try !patch.refers(toAnyOf: [Array("kept".utf8)]))
  }

  @Test("a file that stays is read unless it is omitted, has changed, or the search is off")
  func fileThatStays() throws {
    let old = Self.content(["kept": kept, "own": own])
    let new = Self.content(["kept": kept, "own": own, "added": Self.stepped(kept)])
    let (name, changed) = (Array("kept".utf8), WatchedBase(old, changedPath: "kept"))
    let patches = [
      try patch(from: WatchedBase(old), to: new),
      try patch(from: WatchedBase(old), to: new, omitting: [name]),
      try patch(from: changed, to: new), try patch(from: WatchedBase(old), to: new, searches: false),
    ]
    #expect(changed.readBytes(of: "kept") > 0)
    #expect(try patches.map { try $0.refers(toAnyOf: [name]) } == [true, false, false, false])
    #expect(patches[0].byteCount < 5000)
    for patch in patches { #expect(try old.applying(patch.read(), .directory).tree.root == new.tree.root) }
  }

  @Test("an estimate finds moved content too, so that the encoder does not give up") func estimate() throws {
    let weights = Self.noise(3_000_000, seed: 3)
    let (old, new) = (Self.content(["a": weights]), Self.content(["a": weights, "b": Self.stepped(weights)]))
    let estimate = try RootPatchEncoder(from: old, to: new, kind: .directory).estimate()
    #expect(estimate.content >= weights.count && estimate.output < weights.count / 20)
  }

  @Test("any rearrangement of edited parts round-trips", arguments: 0..<8) func rearranged(seed: UInt64)
    throws
  {
    var random = SplitMix64(seed: seed)
    let parts = (0..<8).map { Self.noise(.random(in: 1000...150_000, using: &random), seed: 100 * seed + $0) }
    var (old, new): ([String: [UInt8]], [String: [UInt8]]) = ([:], [:])
    for part in parts { old["f\(random.next() % 3)", default: []] += part }
    for part in parts.shuffled(using: &random) {
      new["f\(2 + random.next() % 3)", default: []] += Self.stepped(part)
    }
    if Bool.random(using: &random) { new["f0"] = old["f0"] }
    let (base, target) = (Self.content(old), Self.content(new))
    let patch = try base.patch(to: target, .directory)
    #expect(try base.applying(patch, .directory).tree.root == target.tree.root)
    #expect(patch.count < parts.joined().count / 8)
  }
}
