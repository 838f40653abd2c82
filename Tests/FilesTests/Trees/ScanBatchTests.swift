import Simulator
import StreamDiffCore
import Testing
@testable import FilesSupport
import StreamDiffFiles

@Suite struct ScanBatchTests {
  /// The keys of a file's pieces, cut and hashed one by one.
  private func pieceKeys(of bytes: [UInt8], at path: String) -> [[UInt8]] {
    var (keys, start) = ([[UInt8]](), 0)
    while start < bytes.count {
      let end = start + FastCDC.cut(bytes.span.extracting(start...).bytes)
      keys.append(DirectoryKey.piece(Array(path.utf8), SHA256.digest(Array(bytes[start..<end]))))
      start = end
    }
    return keys
  }

  @Test("batches across files and blocks on several threads give the pieces of a sequential scan")
  func samePieces() async throws {
    let scratch = try ScratchDirectory()
    let block = SHA256.batchBytes
    var random = SeededRandom(seed: 59)
    let noise = random.bytes(block / 2)
    let long = (0..<9).flatMap { noise[($0 * 1000)...] }
    var files = ["zeros": [UInt8](repeating: 0, count: 2 * block + 1) + noise, "largest": long]
    let edges = [0, 1, FastCDC.maximum, block - 1, block, block + 1, block + FastCDC.maximum, 2 * block]
    for size in edges { files["edge-\(size)"] = Array(long.suffix(size)) }
    for number in 0..<24 { files["small-\(number)"] = Array(noise[number...].prefix(number * 4999)) }
    for number in 0..<20 { files["tiny-\(number)"] = Array("\(number)".utf8) }
    let tree = files.mapValues { TreeFixture.Tree.Value.file($0, mode: 0o644) }
    try TreeFixture.write(tree, at: scratch.sub("source"))

    let meter = ScanMeter()
    let source = try await DirectorySource.scan(scratch.sub("source"), meter: meter)
    let pieces = try records(of: source).map(\.key).filter { key in
      if case .piece? = try? DirectoryKey(decoding: key.span).tail { true } else { false }
    }
    #expect(Set(pieces) == Set(files.flatMap { pieceKeys(of: $1, at: $0) }))
    #expect(meter.bytes.done == source.fileBytes)

    // Reading a piece checks its offset and checksum.
    var read = 0
    try source.readValues(of: pieces) { _, _ in read += 1 }
    #expect(read == pieces.count)
  }
}
