import StreamDiffCore
import Testing

@Suite("The size of chunks where connections end early") struct ChunkSizeBackoffTests {
  /// Sends `bytes` over connections that each end after some bytes of chunks.
  /// - Returns: the largest chunk of each connection.
  private static func run(cutAfter cuts: (_ connection: Int) -> Int, bytes: Int, connections: Int) -> [Int] {
    var backoff = ChunkSizeBackoff()
    var (progress, largest) = (0 as UInt64, [Int]())
    for connection in 0..<connections where Int(progress) < bytes {
      backoff.begin(progress: progress)
      var left = cuts(connection)
      largest.append(min(backoff.limit ?? .max, 64 << 10))
      while Int(progress) < bytes {
        let chunk = min(backoff.limit ?? .max, 64 << 10, bytes - Int(progress))
        backoff.sends(chunk)
        guard chunk <= left else { break }
        left -= chunk
        progress += UInt64(chunk)
        backoff.gotThrough(chunk)
      }
    }
    #expect(Int(progress) == bytes, "after \(connections) connections")
    return largest
  }

  @Test(
    "connections that end within a chunk halve the size until chunks get through",
    arguments: [(60_000, 2), (20_000, 3), (5000, 5), (700, 8)])
  func halves(cut: Int, connections: Int) {
    let largest = Self.run(cutAfter: { _ in cut }, bytes: 30 * cut, connections: 200)
    #expect(largest.prefix(connections).last.map { $0 <= cut } == true)
    // A size that gets through stays: no connection is spent on larger chunks.
    #expect(Set(largest.dropFirst(connections - 1)).count == 1, "\(largest)")
  }

  @Test("chunks grow again when connections last")
  func grows() {
    let largest = Self.run(cutAfter: { $0 < 6 ? 3000 : .max }, bytes: 20 << 20, connections: 8)
    #expect(largest.max() == 64 << 10 && largest.last.map { $0 <= 2048 } == true)
    var backoff = ChunkSizeBackoff()
    for _ in 0..<3 {
      backoff.begin(progress: 1)
      backoff.sends(4096)
    }
    backoff.begin(progress: 1)
    #expect(backoff.limit == ChunkSizeBackoff.minimum)
    for _ in 0..<ChunkSizeBackoff.chunksUntilGrowth * (1 + 2 + 4) { backoff.gotThrough(512) }
    #expect(backoff.limit == 4096)
  }

  @Test("a connection without chunks changes nothing, and the limit has a minimum")
  func minimum() {
    var backoff = ChunkSizeBackoff()
    for _ in 0..<5 { backoff.begin(progress: 0) }
    #expect(backoff.limit == nil)
    for _ in 0..<40 {
      backoff.begin(progress: 0)
      backoff.sends(65536)
    }
    #expect(backoff.limit == ChunkSizeBackoff.minimum)
  }

  @Test("the limit stays within the settings and the requested settings")
  func limited() throws {
    var settings = AdaptationSettings()
    (settings.policy, settings.chunk, settings.chunkMin) = (.fixed, 32 << 10, 2048)
    #expect(settings.limited(toChunks: nil) == settings)
    #expect(settings.limited(toChunks: Limits.chunkBytes) == settings)
    let small = settings.limited(toChunks: 4096)
    #expect((small.chunkMax, small.chunk) == (4096, 4096))
    let least = settings.limited(toChunks: 512)
    #expect((least.chunkMax, least.chunk) == (2048, 2048))
    try least.check()
    let requested = [Setting(name: "chunk-max", value: "16KiB"), Setting(name: "level-max", value: "3")]
    #expect(requested.limited(toChunks: nil) == requested)
    #expect(requested.limited(toChunks: 1024) == [requested[1], Setting(name: "chunk-max", value: "1KiB")])
    #expect(
      requested.limited(toChunks: 32 << 10) == [requested[1], Setting(name: "chunk-max", value: "16KiB")])
    let bounded = [Setting(name: "chunk-min", value: "2KiB")]
    #expect(bounded.limited(toChunks: 512) == bounded + [Setting(name: "chunk-max", value: "2KiB")])
  }
}
