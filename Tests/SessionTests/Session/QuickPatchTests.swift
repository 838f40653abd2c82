import StreamDiffCore
import StreamDiffSession
import Testing
@testable import FilesSupport

/// What an encoder saves for a few receivers on fast links, and for many files.
@Suite struct QuickPatchTests {
  private static func noise(_ count: Int, seed: Int) -> [UInt8] {
    var (random, bytes) = (SplitMix64(seed: UInt64(seed)), [UInt8]())
    while bytes.count < count { bytes.append(littleEndian: random.next()) }
    return bytes
  }

  /// 600 members of 2 kB, whose headers have the time of the build.
  private static func archive(time: UInt8, isChanged: (_ member: Int) -> Bool = { _ in false }) -> [UInt8] {
    (0..<600).flatMap { (member: Int) -> [UInt8] in
      var header: [UInt8] = [0x50, 0x4b, 3, 4, 20, 0, 0, 0, 8, 0, time] + Array(repeating: 0, count: 19)
      header[26] = 8
      return header + noise(8, seed: member) + noise(2000, seed: member + (isChanged(member) ? 2000 : 1000))
    }
  }

  /// Also checks that the patch decodes.
  private func patch(from old: [UInt8], to new: [UInt8], _ effort: PatchEffort) throws -> RootPatch {
    let base = PatchedEntries(files: ["file": PatchedEntries.pieces(of: old)])
    let target = PatchedEntries(files: ["file": PatchedEntries.pieces(of: new)])
    var encoder = try RootPatchEncoder(from: base, to: target, kind: .directory)
    encoder.effort = { effort }
    var bytes: [UInt8] = []
    try encoder.encode { part, _ in bytes += part }
    #expect(try base.applying(bytes, .directory).tree.root == target.tree.root)
    return RootPatch(header: encoder.header, bytes: bytes)
  }

  @Test("only a quick patch that carries changed members asks for a second encoding") func archives() throws {
    let old = Self.archive(time: 1)
    let edited = Self.archive(time: 2) { $0 % 4 == 0 }
    let quick = try patch(from: old, to: edited, .quick)
    #expect(try quick.hasQuickFrames() && quick.byteCount < edited.count / 3)
    #expect(try !patch(from: old, to: edited, .thorough).hasQuickFrames())
    let rebuilt = try patch(from: old, to: Self.archive(time: 2), .quick)
    #expect(try !rebuilt.hasQuickFrames() && rebuilt.byteCount < 5000)
  }

  @Test("an archive that keeps few members gets the thorough encoder") func littleFound() throws {
    let new = Self.archive(time: 2) { $0 % 8 != 0 }
    #expect(try !patch(from: Self.archive(time: 1), to: new, .quick).hasQuickFrames())
  }

  @Test("weights get the same patch with either effort") func weights() throws {
    let old = Self.noise(1_500_000, seed: 1)
    let new = old.indices.map { $0 % 301 == 0 ? old[$0] &+ 1 : old[$0] }
    #expect(try patch(from: old, to: new, .quick).checksum == patch(from: old, to: new, .thorough).checksum)
  }

  @Test("quick keeps the alignment of code with many new functions") func code() throws {
    var random = SplitMix64(seed: 1)
    let functions = (0..<200).map { Self.noise(4000, seed: $0).map { $0 % 16 } }
    let old = functions.flatMap(\.self)
    let new = functions.indices.shuffled(using: &random).flatMap { (index: Int) -> [UInt8] in
      let edited = functions[index].enumerated().map { $0 % 250 == 100 ? $1 &+ 16 : $1 }
      return edited + Self.noise(2000, seed: 1000 + index).map { $0 % 16 }
    }
    let quick = try RootPatchFrameWriter.pack(new, prefix: old, level: 3, effort: .quick)
    #expect(quick.isAligned && quick.bytes.count < new.count / 4)
    let isEqual = try DenseCodec.decompress(quick.bytes, prefix: old, plainBytes: new.count) == new
    #expect(isEqual)
    #expect(try !RootPatchFrameWriter.pack(new, prefix: old, level: 3, effort: .thorough).isAligned)
  }

  private struct CountingSource: SyncSource {
    let content: PatchedEntries
    let reads: AsyncCondition<Int>

    var index: LogIndex { .zero }
    var tree: MerkleTree { content.tree }

    func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into found: inout [DigestRecord]) {
      reads.withLock { $0 += 1 }
      content.readRecords(from: lower, to: upper, limit: limit, into: &found)
    }

    func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
      reads.withLock { $0 += 1 }
      try content.readValues(of: keys, visit)
    }
  }

  @Test("an encoder reads many files with few calls", arguments: [true, false])
  func manyFiles(isFirstCopy: Bool) throws {
    func release(_ number: Int, files: Int) -> PatchedEntries {
      let pieces = (0..<files).map { ("f\($0)", [Array("file \($0) of release \(number)".utf8)]) }
      return PatchedEntries(files: Dictionary(uniqueKeysWithValues: pieces))
    }
    let (old, new) = (release(1, files: isFirstCopy ? 0 : 3000), release(2, files: 3000))
    let reads = AsyncCondition(0)
    let changes = try ChangeList(
      from: CountingSource(content: old, reads: reads), to: CountingSource(content: new, reads: reads)
    ).recorded(memoryBytes: 4 << 20)
    reads.withLock { $0 = 0 }
    var patch: [UInt8] = []
    try RootPatchEncoder(changes, kind: .directory, searches: false).encode { part, _ in patch += part }
    #expect(reads.withLock { $0 } < 300)
    #expect(try old.applying(patch, .directory).tree.root == new.tree.root)
  }

  @Test("a first copy that shrinks needs no estimate") func estimates() {
    var policy = RootPatchPolicy(patchBytes: .max)
    let text = RootPatchProgress(content: 1000, output: 200, unaided: 200)
    #expect(policy.isFruitless(text))
    policy.isFirstCopy = true
    #expect(!policy.isFruitless(text))
    #expect(policy.isFruitless(RootPatchProgress(content: 1000, output: 800, unaided: 800)))
  }
}
