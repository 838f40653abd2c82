import NIOCore
import StreamDiffCore
import StreamDiffWire

extension EntryPoints {
  /// Chunked appends on a peer connection. Checksums are corrected, so that mutations reach the decoders behind them.
  static let peerChunks = EntryPoint(
    "peer-chunks", shape: .messages, maximumBytes: 16 << 10,
    seeds: {
      [ChunkEncoding.plain, ChunkEncoding(codec: .zstd, level: 1)].map { try! chunkedAppends(as: $0) }
    }
  ) { input, seen in
    var reader = MessageChunkReader()
    var fixer = try ChecksumFixer()
    var declared = 0
    for part in Shape.messages.split(input) {
      guard case .chunk(var chunk) = try PeerMessage(decoding: ByteBuffer(bytes: part.dropFirst(5))) else {
        continue
      }
      fixer.fix(&chunk)
      declared += Int(chunk.header.plainLength)
      guard let bytes = try reader.receive(chunk) else { continue }
      try require(bytes.count <= min(declared, Limits.messageBytes), "a message of \(bytes.count) bytes")
      declared = 0
      seen.note(count: bytes.count)
      _ = try PeerMessage(decoding: ByteBuffer(bytes: bytes))
    }
  }

  private static func chunkedAppends(as encoding: ChunkEncoding) throws -> [UInt8] {
    var writer = MessageChunkWriter()
    var stream: [UInt8] = []
    for size in [10, 300] {
      let entry = LogEntry(index: LogIndex(1), term: Term(1), payload: Array(repeating: 7, count: size))
      let append = Append(term: Term(1), previous: .zero, commit: .zero, entries: [entry])
      try writer.begin(Array(buffer: PeerMessage.raft(.append(append)).encode()))
      while let chunk = try writer.nextChunk(settings: ChunkSettings(bytes: 128, encoding: encoding)) {
        stream += Shape.messages.part(Array(buffer: PeerMessage.chunk(chunk).encode()))
      }
    }
    return stream
  }
}
