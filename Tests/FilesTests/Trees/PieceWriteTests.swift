import Foundation
import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffFiles

@Suite struct PieceWriteTests {
  private let scratch: ScratchDirectory
  private var dest: String { scratch.sub("dest") }

  init() throws { scratch = try ScratchDirectory() }

  private static func file(_ path: String, _ content: [UInt8]) -> [KeyOperation] {
    [PeerOperation.put(path, PeerOperation.file([content])), PeerOperation.piece(path, content)]
  }

  @Test("pieces reach their offsets in any order, with repeats, holes and strays", arguments: UInt64(0)..<12)
  func anyOrder(seed: UInt64) async throws {
    var random = SplitMix64(seed: seed)
    var distinct = (0..<40).map { [UInt8](repeating: $0, count: .random(in: 1...5000, using: &random)) }
    distinct.append([UInt8](repeating: 0, count: 8192))
    var pieces = distinct + (0..<40).map { _ in distinct.randomElement(using: &random)! }
    if seed % 3 > 0 { pieces.shuffle(using: &random) }
    if seed % 2 == 0 { pieces.append(distinct[40]) }
    var sent = distinct + [distinct[3], Array("stray".utf8)]
    if seed % 3 > 0 { sent.shuffle(using: &random) }

    let sink = try await DirectorySink.open(dest)
    try await apply(
      [PeerOperation.put("f", PeerOperation.file(pieces))] + sent.map { PeerOperation.piece("f", $0) },
      to: sink, runsOf: [1, 5, 20, 100][Int(seed % 4)])
    _ = try await sink.seal()
    #expect(try await sink.orphanedPieces == 1)
    await sink.close()
    #expect(try TreeFixture.read(dest) == ["f": .file(Array(pieces.joined()), mode: 0o644)])
  }

  @Test("a run may hold more adjacent pieces than one system call takes")
  func manyPieces() async throws {
    let pieces = (0..<2048).map { Array("piece \($0 % 700)".utf8) }
    let page = Array(PeerOperation.file(pieces).dropFirst(18))
    var record = PeerOperation.file([page], size: pieces.joined().count)
    record[5] = 1  // The items are pages.
    let operations =
      [
        PeerOperation.put("f", record),
        KeyOperation(key: Array("f".utf8) + [0, 1] + SHA256.digest(page).bytes, change: .put(value: page)),
      ] + pieces.prefix(700).map { PeerOperation.piece("f", $0) }
    let sink = try await DirectorySink.open(dest)
    try await apply(operations, to: sink, runsOf: 1000)
    _ = try await sink.seal()
    await sink.close()
    #expect(try TreeFixture.read(dest) == ["f": .file(Array(pieces.joined()), mode: 0o644)])
  }

  @Test("after a run has failed, nothing is written or sealed until the next session")
  func failedRun() async throws {
    let damaged = [
      PeerOperation.put("a", PeerOperation.file([[1], [2]])), PeerOperation.piece("a", [1]),
      PeerOperation.piece("a", [3], named: [2]),
    ]
    let sink = try await DirectorySink.open(dest)
    await #expect(throws: FileError.self) {
      try await apply(damaged + Self.file("b", [4]), to: sink, runsOf: 3)
    }
    await #expect(throws: FileError.self) { try await sink.seal() }
    #expect(try records(of: await sink.content()).allSatisfy { $0.key.first == UInt8(ascii: "a") })
    try await apply(Self.file("a", [5]), to: sink)
    _ = try await sink.seal()
    await sink.close()
    #expect(try TreeFixture.read(dest) == ["a": .file([5], mode: 0o644)])
  }
}
