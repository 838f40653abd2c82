import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Messages in chunks")
struct MessageChunkTests {
  private static let zstd = ChunkEncoding(codec: .zstd, level: 1)

  @Test("messages arrive intact while chunk size and encoding change", arguments: 0..<8)
  func roundTrip(seed: Int) throws {
    var random = SplitMix64(seed: seed)
    var writer = MessageChunkWriter()
    var reader = MessageChunkReader()
    let encodings = [.plain, Self.zstd, ChunkEncoding(codec: .zstd, level: -3)]
    let edges = [0, 1, Limits.valueBytes, Limits.valueBytes + 1, Limits.messageBytes]
    let sizes = edges + (0..<10).map { _ in Int.random(in: 2...100_000, using: &random) }
    for size in sizes.shuffled(using: &random) {
      var message = random.bytes(997)
      while message.count < size { message += message }
      message.removeLast(message.count - size)
      try writer.begin(message)
      var received: [[UInt8]] = []
      while true {
        let settings = ChunkSettings(
          bytes: 1 << Int.random(in: 0...20, using: &random),
          encoding: encodings[Int.random(in: 0..<3, using: &random)])
        guard let chunk = try writer.nextChunk(settings: settings) else { break }
        if let whole = try reader.receive(chunk) { received.append(whole) }
      }
      #expect(received.map { CRC32C($0) } == [CRC32C(message)], "\(size) bytes")
    }
  }

  @Test("a message that expands beyond the limit is refused")
  func oversized() {
    let error = #expect(throws: SyncProtocolError.self) {
      var writer = MessageChunkWriter()
      var reader = MessageChunkReader()
      try writer.begin(Array(repeating: 0, count: Limits.messageBytes + 1))
      let settings = ChunkSettings(bytes: Limits.chunkBytes, encoding: Self.zstd)
      while let chunk = try writer.nextChunk(settings: settings) { _ = try reader.receive(chunk) }
    }
    #expect(error?.code == .limit)
  }

  @Test("small messages are compressed on slow links only")
  func smallMessages() {
    #expect(!Self.zstd.paysOff(forMessageOf: 1000, minRTT: .milliseconds(1), rtt: .milliseconds(40)))
    #expect(Self.zstd.paysOff(forMessageOf: 1000, minRTT: .milliseconds(20), rtt: .milliseconds(20)))
    #expect(Self.zstd.paysOff(forMessageOf: 1 << 20, minRTT: .milliseconds(1), rtt: .milliseconds(40)))
    #expect(Self.zstd.paysOff(forMessageOf: 1000, minRTT: .milliseconds(1), rtt: .milliseconds(200)))
    #expect(
      !ChunkEncoding.plain.paysOff(forMessageOf: 1 << 20, minRTT: .milliseconds(20), rtt: .milliseconds(20)))
  }
}
