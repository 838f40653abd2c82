import StreamDiffCore
import Synchronization
import Testing
@testable import FilesSupport
import StreamDiffSession

@Suite struct ChangeListTests {
  private final class Counted: SyncSource {
    let content: PatchedEntries
    let records = Atomic(0)

    init(_ files: [String: [[UInt8]]]) { content = PatchedEntries(files: files) }

    var index: LogIndex { .zero }
    var tree: MerkleTree { content.tree }

    func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into found: inout [DigestRecord]) {
      let before = found.count
      content.readRecords(from: lower, to: upper, limit: limit, into: &found)
      records.add(found.count - before, ordering: .relaxed)
    }

    func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
      try content.readValues(of: keys, visit)
    }
  }

  private static func pieces(_ numbers: Range<Int>) -> [[UInt8]] { numbers.map { Array("piece \($0)".utf8) } }

  private static func patch(_ changes: ChangeList) throws -> [UInt8] {
    var patch: [UInt8] = []
    try RootPatchEncoder(changes, kind: .directory, searches: false).encode { bytes, _ in
      patch += bytes
    }
    return patch
  }

  @Test(
    "a recorded list reads each record once, however little memory it has", arguments: [0, 100_000, .max])
  func recording(memoryBytes: Int) throws {
    let old = Counted(["a": Self.pieces(0..<900), "gone": Self.pieces(5000..<5010)])
    let new = Counted(["a": Self.pieces(1000..<1900), "new": Self.pieces(6000..<6010)])
    let changes = try ChangeList(from: old, to: new).recorded(memoryBytes: memoryBytes)
    let patch = try Self.patch(changes)
    _ = try changes.putBytes()
    let passes = [old, new].map { $0.records.load(ordering: .relaxed) / $0.tree.count }
    #expect(passes == [1, 1])
    #expect(try patch == Self.patch(ChangeList(from: old, to: new)))
    #expect(try old.content.applying(patch, .directory).entries == new.content.entries)
  }

  @Test("the encoder cuts no piece again that this program has cut")
  func cuts() throws {
    // Only an encoder that cuts this content again can know that a decoder would make one piece of it.
    let (old, new) = (Counted(["a": Self.pieces(0..<1)]), Counted(["a": Self.pieces(1..<4)]))
    let checked = try Self.patch(ChangeList(from: old, to: new))
    #expect(try old.content.applying(checked, .directory).entries == new.content.entries)
    var decoder = RootPatchDecoder(base: old.content, root: old.tree.root, kind: .directory)
    var pieces = 0
    try decoder.decode(Self.patch(ChangeList(from: old, to: new, hasOwnLayout: true))) {
      if $0.isHashedPiece { pieces += 1 }
    }
    #expect(pieces == 1)
    #expect(throws: RootPatchError.self) { try decoder.finish() }
  }
}
