import StreamDiffCore
import StreamDiffStorage
import Testing

/// The simulated disk has no page cache, so these tests use the machine's.
@Suite("Writes that bypass the page cache")
struct UncachedWriteTests {
  @Test(
    "an uncached write replaces exactly its range of a cached file, however it is aligned",
    arguments: [0, 1, 512], [0, 3, 512, 3584])
  func alignment(inMemory start: Int, inFile offset: Int) throws {
    let directory = TemporaryDirectory()
    let file = try PosixFileSystem().open(directory.path + "/file", .replace(.spareCreate))
    var expected = [UInt8](repeating: 0xee, count: 300_000)
    try expected.withUnsafeBytes { try file.write($0, at: 0, .spareFill) }
    let memory = UnsafeMutableRawBufferPointer.allocate(byteCount: 300_000, alignment: 4096)
    defer { memory.deallocate() }
    for count in [(256 << 10) - offset, 200_001, 128 << 10, 700] {
      for index in memory.indices { memory[index] = UInt8((index + count) % 251) }
      let bytes = UnsafeRawBufferPointer(rebasing: memory[start..<start + count])
      try file.writeUncached(bytes, at: UInt64(offset), .spareFill)
      expected.replaceSubrange(offset..<offset + count, with: bytes)
      let isEqual = try PosixFileSystem().readFile(file.path, limit: expected.count) == expected
      #expect(isEqual, "after \(count) bytes")
    }
  }

  @Test("large and small records alternate in new and reused segments, while the log is read")
  func records() throws {
    let directory = TemporaryDirectory()
    func open() throws -> WriteAheadLog {
      try WriteAheadLog(opening: directory.path + "/log", segmentBytes: 1 << 20, preparesSpares: false)
    }
    let log = try open()
    log.prepareSpares()
    var random = SplitMix64(seed: 1)
    var written: [LogEntry] = []
    for number in 1...UInt64(60) {
      let count = Int.random(in: Bool.random(using: &random) ? 1...3000 : 130_000...400_000, using: &random)
      let entry = LogEntry(
        index: LogIndex(number), term: Term(1), payload: Array(repeating: UInt8(number), count: count))
      try log.append([entry])
      try log.sync()
      written.append(entry)
      let isEqual = try log.entries(entry.index..<entry.index + 1, maximumBytes: .max) == [entry]
      #expect(isEqual, "entry \(number)")
      if number > 15 { try log.drop(through: LogIndex(number - 15)) }
    }
    log.close()
    let again = try open()
    #expect(again.tornTail == nil && again.firstIndex > LogIndex(20))
    let isEqual =
      try again.entries(again.firstIndex..<LogIndex(61), maximumBytes: .max)
      == written.filter { $0.index >= again.firstIndex }
    #expect(isEqual)
  }
}
