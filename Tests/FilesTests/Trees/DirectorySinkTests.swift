import Foundation
import Glibc
import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffFiles

@Suite struct DirectorySinkTests {
  private let scratch: ScratchDirectory
  private var source: String { scratch.sub("source") }
  private var dest: String { scratch.sub("dest") }

  init() throws { scratch = try ScratchDirectory() }

  private static let content = PeerOperation.content

  @Test(
    "a path outside DEST and content that contradicts itself are refused, and nothing of them is written",
    arguments: HostilePut.all)
  func refused(_ hostile: HostilePut) async throws {
    let sink = try await DirectorySink.open(dest)
    await #expect(throws: FileError.self) {
      try await apply(hostile.operations, to: sink)
      _ = try await sink.seal()
    }
    await sink.close()
    let seen = try TreeFixture.read(scratch.path).keys.filter { $0.hasSuffix("out") || $0.contains(".part") }
    #expect(seen.isEmpty)
  }

  @Test(
    "pieces that no record lists count in the root and are not written; the next session gets them again")
  func orphanedPieces() async throws {
    let kept = [
      PeerOperation.put("d/", PeerOperation.directory),
      PeerOperation.put("d/f", PeerOperation.file([Self.content])),
      PeerOperation.piece("d/f", Self.content),
    ]
    // Pieces of an existing file, of a missing one, and of one whose directory is missing.
    let orphans = [
      PeerOperation.piece("d/f", [1]), PeerOperation.piece("d/g", [2, 2]),
      PeerOperation.piece("elsewhere/h", [3]),
      KeyOperation(
        key: Array("d/f".utf8) + [0, 1] + SHA256.digest([9, 9]).bytes, change: .put(value: [9, 9])),
    ]
    let all = (kept + orphans).sorted { $0.key.lexicographicallyPrecedes($1.key) }
    let sink = try await DirectorySink.open(dest)
    try await apply(all, to: sink)
    let sealed = try await sink.seal()
    #expect(try records(of: sealed).map(\.key) == all.map(\.key))
    #expect(try await sink.orphanedPieces == orphans.count)
    #expect(sealed.tree.root != (try await DirectorySource.scan(dest)).tree.root)
    // The connection alone broke.
    let again = try await sink.content()
    #expect(try records(of: again).map(\.key) == kept.map(\.key))
    await sink.close()
    #expect(
      try TreeFixture.read(dest) == ["d": .directory(mode: 0o755), "d/f": .file(Self.content, mode: 0o644)])
  }

  @Test("a link in DEST is replaced, never followed")
  func linkInTheWay() async throws {
    mkdir(dest, 0o755)
    mkdir(scratch.sub("outside"), 0o755)
    symlink("../outside", "\(dest)/d")
    let sink = try await DirectorySink.open(dest)
    try await apply(
      [
        KeyOperation(key: Array("d".utf8) + [0], change: .delete),
        PeerOperation.put("d/", PeerOperation.directory),
        PeerOperation.put("d/f", PeerOperation.file([Self.content])),
        PeerOperation.piece("d/f", Self.content),
      ],
      to: sink)
    _ = try await sink.seal()
    await sink.close()
    #expect(try TreeFixture.read(scratch.sub("outside")).isEmpty)
    #expect(try TreeFixture.read(dest)["d/f"] == .file(Self.content, mode: 0o644))
  }

  @Test("a pull that breaks off leaves each file old or new, and the next one finishes", arguments: 0...24)
  func breaksOff(seed: UInt64) async throws {
    var old = TreeFixture.sample(seed: 1)
    old["gone"] = .file([1], mode: 0o644)
    let new = TreeFixture.sample(seed: 2)
    try TreeFixture.write(old, at: dest)
    try TreeFixture.write(new, at: source)
    let content = try await DirectorySource.scan(source)
    let sink = try await DirectorySink.open(dest)
    try await transfer(content, into: sink, limit: Int(seed * 5))
    if seed % 2 == 0 {
      await sink.close()
      for (path, node) in try TreeFixture.read(dest) {
        #expect(node == old[path] || node == new[path], "\(path): \(node)")
      }
      let next = try await DirectorySink.open(dest)
      try await transfer(content, into: next)
      await next.close()
    } else {
      // The connection alone broke: the same sink goes on.
      try await transfer(content, into: sink)
      await sink.close()
    }
    #expect(try TreeFixture.read(dest) == new)
  }

  @Test("the next pull removes the partial files of a killed one")
  func partialFiles() async throws {
    mkdir(dest, 0o755)
    try Data([1]).write(to: URL(fileURLWithPath: "\(dest)/.streamdiff-00000000000000ff.part"))
    symlink("x", "\(dest)/.streamdiff-00000000000000fe.part")
    let sink = try await DirectorySink.open(dest)
    #expect(try await sink.content().tree.count == 0)
    await sink.close()
    #expect(try TreeFixture.read(dest).isEmpty)
  }

  @Test("one pull at a time writes to a directory")
  func locked() async throws {
    let first = try await DirectorySink.open(dest)
    let error = await #expect(throws: FileError.self) { try await DirectorySink.open(dest) }
    #expect(error?.code == .refused)
    await first.close()
    let second = try await DirectorySink.open(dest)
    await second.close()
  }
}
