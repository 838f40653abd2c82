import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffSession

@Suite struct SignatureBaseTests {
  private static func noise(_ count: Int, seed: UInt64) -> [UInt8] {
    var (random, bytes) = (SplitMix64(seed: seed), [UInt8]())
    while bytes.count < count { bytes.append(littleEndian: random.next()) }
    return bytes
  }

  private static func edited(_ bytes: [UInt8], every distance: Int) -> [UInt8] {
    var bytes = bytes
    for offset in stride(from: 0, to: bytes.count, by: distance) { bytes[offset] &+= 1 }
    return bytes
  }

  /// Adds a file that makes the content large enough for a list.
  private static func content(_ files: [String: [UInt8]], others: [String: [UInt8]] = [:]) -> PatchedEntries {
    var entries = PatchedEntries(files: files.merging(["same": same]) { $1 }.mapValues(PatchedEntries.pieces))
      .entries
    for (path, record) in others { entries[DirectoryKey.record(Array(path.utf8))] = record }
    return PatchedEntries(entries)
  }

  private static let same: [UInt8] = noise(1_100_000, seed: 0)
  private let file: [UInt8] = noise(400_000, seed: 1)

  private func answer(_ question: [UInt8], from old: PatchedEntries) throws -> [UInt8] {
    guard let signer = try BaseSigner(question, about: old, mayList: true) else { return [] }
    return try signer.lists + (0..<signer.signatureParts).flatMap { try signer.signatures(part: $0) }
  }

  private func question(from old: PatchedEntries, to new: PatchedEntries) throws -> SignatureBase.Question {
    let listing = try answer(PackedWriter(bytes: old.tree.root.bytes).compressed, from: old)
    return try SignatureBase.Question(about: old.tree.root, listing: listing, for: new, excluding: .none)
  }

  /// Requires that the patch leads to `new`.
  private func sizes(from old: PatchedEntries, to new: PatchedEntries) throws -> (answer: Int, patch: Int) {
    let question = try question(from: old, to: new)
    let answer = try answer(question.encoded, from: old)
    let base = try SignatureBase(question, answer: answer)
    var patch: [UInt8] = []
    try RootPatchEncoder(from: base, to: new, kind: .directory).encode { bytes, _ in patch += bytes }
    #expect(try old.applying(patch, .directory).tree.root == new.tree.root)
    return (answer.count, patch.count)
  }

  @Test("an edit costs about one block, even under another name", arguments: ["file", "renamed"])
  func edits(name: String) throws {
    let new = Self.content([name: Self.edited(file, every: 4000)])
    let sizes = try sizes(from: Self.content(["file": file]), to: new)
    #expect(sizes.patch < 100 * 700 && sizes.answer < file.count / 30)
  }

  @Test("only the pieces that the source lacks get signatures") func keptPieces() throws {
    let new = Self.content(["file": Self.edited(file, every: file.count), "copy": file.suffix(100_000)])
    #expect(try sizes(from: Self.content(["file": file]), to: new).answer < 1000)
  }

  @Test("a file with pages takes several frames") func pages() throws {
    let large = Self.noise(10_000_000, seed: 2)
    let new = Self.content(["file": [1, 2, 3] + Self.edited(large, every: 10_000)])
    #expect(try sizes(from: Self.content(["file": large]), to: new).patch < large.count / 12)
  }

  @Test("runs that are scattered over the base stay within the format's limits") func scattered() throws {
    let large = Self.noise(12_000_000, seed: 3)
    let shuffled = (0..<2500).flatMap { large[($0 * 7919 % 2500 * 4800)...].prefix(1000) }
    #expect(
      try sizes(from: Self.content(["file": large]), to: Self.content(["file": shuffled])).patch
        < shuffled.count)
  }

  @Test("paths may appear, vanish and change their kind") func kinds() throws {
    let link = DirectoryRecord(mode: 0o777, content: .link(target: [97])).encode()
    let directory = { DirectoryRecord(mode: $0, content: .directory).encode() }
    let zeros = [UInt8](repeating: 0, count: 100_000)
    let old = Self.content(
      ["a": file, "empty": [], "gone": [1], "zeros": zeros], others: ["b": link, "d/": directory(0o755)])
    let new = Self.content(
      ["b": Self.edited(file, every: 5000), "empty": [2], "new": [], "zeros": [3]],
      others: ["a": link, "d/": directory(0o700)])
    #expect(try sizes(from: old, to: new).patch < file.count / 4)
  }

  @Test("seeded edits always lead to the source", arguments: 1...6 as ClosedRange<UInt64>)
  func seeded(seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    var (old, new) = ([String: [UInt8]](), [String: [UInt8]]())
    for number in 0..<20 {
      var bytes = Self.noise(.random(in: 1...40_000, using: &random), seed: random.next())
      old["\(number)"] = bytes
      for _ in 0..<Int.random(in: 0...9, using: &random) {
        let start = Int.random(in: 0...bytes.count, using: &random)
        let end = min(bytes.count, start + .random(in: 0...300, using: &random))
        bytes.replaceSubrange(
          start..<end, with: Self.noise(.random(in: 0...300, using: &random), seed: random.next()))
      }
      new["\(Int.random(in: 0..<30, using: &random))"] = bytes
    }
    _ = try sizes(from: Self.content(old), to: Self.content(new))
  }

  @Test("the server declines another root, and a base far larger than the change") func declined() throws {
    let old = Self.content(["file": Self.noise(3_000_000, seed: 4)])
    let question = try question(from: old, to: Self.content(["file": [1]]))
    #expect(try answer(question.encoded, from: old).isEmpty)
    #expect(try answer(question.encoded, from: Self.content(["file": file])).isEmpty)
    #expect(
      try BaseSigner(PackedWriter(bytes: old.tree.root.bytes).compressed, about: old, mayList: false) == nil)
  }

  @Test("an answer with a wrong digest or without its end gives no base") func damaged() throws {
    let old = Self.content(["file": file])
    let question = try question(from: old, to: Self.content(["file": Self.edited(file, every: 1000)]))
    var answer = try answer(question.encoded, from: old)
    #expect(throws: (any Error).self) { try SignatureBase(question, answer: answer.dropLast(5)) }
    // The record's head and the number of pieces precede the first digest.
    answer[20] ^= 1
    #expect(throws: Fallback.failed) { try SignatureBase(question, answer: answer) }
  }
}
