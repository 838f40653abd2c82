import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffSession

/// Patches of several frames, which spare cores encode and decode.
@Suite struct ParallelPatchTests {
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

  /// The first guess fits the first and the last file. The middle one needs the search, over more than one frame.
  private static let contents: (old: PatchedEntries, new: PatchedEntries) = {
    let parts = (1...3).map { noise(4_500_000, seed: $0) }
    let old = ["a": parts[0], "stays": parts[1], "z": parts[2]]
    let new = ["a": stepped(parts[0]), "moved": stepped(parts[1]), "stays": parts[1], "z": stepped(parts[2])]
    return (
      PatchedEntries(files: old.mapValues(PatchedEntries.pieces)),
      PatchedEntries(files: new.mapValues(PatchedEntries.pieces))
    )
  }()

  private func patch(usesSpareCores: @escaping () -> Bool) throws -> [UInt8] {
    var encoder = try RootPatchEncoder(
      from: Self.contents.old, to: Self.contents.new, kind: .directory)
    encoder.usesSpareCores = usesSpareCores
    encoder.effort = { .quick }
    var patch: [UInt8] = []
    try encoder.encode { bytes, _ in patch += bytes }
    return patch
  }

  @Test("the bytes of a patch do not depend on the threads") func encoding() throws {
    let alone = try patch { false }
    #expect(alone.count < 400_000)
    var random = SplitMix64(seed: 1)
    let areEqual = try patch { true } == alone && patch { Bool.random(using: &random) } == alone
    #expect(areEqual)
    _ = try Self.contents.old.applying(alone, .directory)
  }

  @Test("an effort that changes after the first frame applies to the rest") func changingEffort() throws {
    let words = (0..<256).map { Self.noise(8 + $0 % 2 * 8, seed: UInt64($0)).map { 97 + $0 % 16 } }
    let text = Self.noise(270_000, seed: 7).flatMap { words[Int($0)] }
    let old = PatchedEntries(files: ["text": PatchedEntries.pieces(of: Array(text.prefix(1000)))])
    let new = PatchedEntries(files: ["text": PatchedEntries.pieces(of: text)])
    func frames(first: PatchEffort, then later: PatchEffort) throws -> [[UInt8]] {
      let effort = AsyncCondition(first)
      var encoder = try RootPatchEncoder(from: old, to: new, kind: .directory, searches: false)
      encoder.usesSpareCores = { false }
      encoder.effort = { effort.withLock { $0 } }
      var frames: [[UInt8]] = []
      try encoder.encode { bytes, contentBytes in
        frames.append(bytes)
        if contentBytes > 0 { effort.withLock { $0 = later } }
      }
      return frames
    }
    let mixed = try frames(first: .thorough, then: .quick)
    let quick = try frames(first: .quick, then: .quick)
    try #require(mixed.count == 3, "a header and two frames")
    let thorough = try frames(first: .thorough, then: .thorough)
    #expect(zip(mixed, thorough).map(==) == [true, true, false])
    #expect(zip(mixed, quick).map(==) == [true, false, true])
    #expect(try old.applying(Array(mixed.joined()), .directory).tree.root == new.tree.root)
  }

  @Test("a decoder that reads ahead reports reads and changes in the order of one that does not")
  func decoding() throws {
    let patch = try patch { true }
    func events(readsAhead: Bool, partBytes: Int) throws -> [[UInt8]] {
      let (old, events) = (Self.contents.old, AsyncCondition<[[UInt8]]>([]))
      var decoder = RootPatchDecoder(base: old, root: old.tree.root, kind: .directory, readsAhead: readsAhead)
      decoder.trace = { key, value in
        let digest = SHA256.digest(value).bytes
        events.withLock { $0.append([0] + key + digest) }
      }
      for start in stride(from: 0, to: patch.count, by: partBytes) {
        try decoder.decode(Array(patch[start...].prefix(partBytes))) { change in
          events.withLock { $0.append([1] + change.key) }
        }
      }
      try decoder.finish()
      return events.withLock { $0 }
    }
    let expected = try events(readsAhead: false, partBytes: patch.count)
    let reads = expected.filter { $0[0] == 0 }
    let areValuesRight = reads.allSatisfy { $0.suffix(32) == $0.dropLast(32).suffix(32) }
    #expect(reads.count > 1000 && areValuesRight)
    for partBytes in [patch.count, 3000] {
      let isEqual = try events(readsAhead: true, partBytes: partBytes) == expected
      #expect(isEqual)
    }
  }

  @Test("entries that the lists do not explain still arrive", arguments: 0..<40) func strayEntries(
    seed: UInt64
  ) throws {
    var random = SplitMix64(seed: seed)
    let pool = (0..<12).map { Self.noise(40, seed: 100 + $0) }
    func content() -> PatchedEntries {
      var entries = PatchedEntries(files: ["f": (0..<8).map { _ in pool[Int(random.next() % 12)] }]).entries
      let key = Array("f\0\u{2}".utf8) + SHA256.digest(pool[Int(random.next() % 12)]).bytes
      switch random.next() % 4 {
      case 0: entries[key] = nil
      case 1: entries[key] = [1, 2, 3]
      case 2: entries[key] = pool.first { key.suffix(32) == SHA256.digest($0).bytes[...] }
      default: break
      }
      return PatchedEntries(entries)
    }
    let (old, new) = (content(), content())
    #expect(try old.applying(old.patch(to: new, .directory), .directory).entries == new.entries)
  }
}
