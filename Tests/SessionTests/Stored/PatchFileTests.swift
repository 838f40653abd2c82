import Foundation
import StreamDiffCore
import Synchronization
import Testing
@testable import FilesSupport
import StreamDiffSession

@Suite struct PatchFileTests {
  private static let header = RootPatchHeader(
    kind: .plain, from: KeyspacePosition.empty.root, to: .empty, totals: RootPatchTotals())

  private let scratch: ScratchDirectory
  private let bytes: [UInt8]
  private let reports: Count = Count()
  private let files: PatchFiles
  private let file: any RootPatchFile

  /// Writes a file in parts that begin and end within the blocks of its checksums.
  init() throws {
    scratch = try ScratchDirectory()
    var random = SplitMix64(seed: 1)
    bytes = (0..<50_001).map { _ in UInt8(truncatingIfNeeded: random.next()) }
    files = PatchFiles(
      in: scratch.path, limit: 1 << 20, freeBytes: { 1 << 30 }, onDamage: { [reports] _ in reports.add(1) })
    var spool = PatchSpool(memoryBytes: 0, files: files)
    for start in stride(from: 0, to: bytes.count, by: 9001) {
      try spool.append(Array(bytes[start...].prefix(9001)))
    }
    file = try files.save(spool.finish(Self.header), as: scratch.sub("patch"))
  }

  @Test(
    "any range of an intact file can be read",
    arguments: [0..<0, 0..<50_001, 1..<2, 8191..<8193, 8192..<16_384, 50_000..<50_001])
  func intact(range: Range<Int>) throws {
    #expect(try file.read(range) == Array(bytes[range]))
    #expect(reports.value == 0)
  }

  @Test(
    "a read that meets a flipped bit removes the file, which is reported once",
    arguments: [0, 8192, 27_002, 50_000])
  func flipped(offset: Int) throws {
    let handle = try FileHandle(forWritingTo: URL(fileURLWithPath: scratch.sub("patch")))
    try handle.seek(toOffset: UInt64(offset))
    try handle.write(contentsOf: Data([bytes[offset] ^ 1]))
    #expect(throws: PatchFiles.Damage.self) { try file.read(offset..<offset + 1) }
    #expect(throws: (any Error).self) { try file.read(offset..<offset + 1) }
    #expect(!file.exists && files.bytes == 0 && reports.value == 1)
    #expect(!FileManager.default.fileExists(atPath: scratch.sub("patch")))
  }

  @Test("a file that was cut short is damaged")
  func truncated() throws {
    try FileHandle(forWritingTo: URL(fileURLWithPath: scratch.sub("patch"))).truncate(atOffset: 40_000)
    #expect(throws: PatchFiles.Damage.self) { try file.inspect(0..<bytes.count) }
    #expect(!file.exists && reports.value == 1)
  }
}
