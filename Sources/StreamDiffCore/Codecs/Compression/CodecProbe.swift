/// Measures how well a sample of the current data compresses at a level that is not in use. The caller measures the
/// time.
public struct CodecProbe: Sendable {
  /// The largest sample: what a session keeps of its plain bytes.
  public static let sampleBytes = ChunkCompressor.prefixBytes

  private let pool: CodecPool

  public init(pool: CodecPool = .node) { self.pool = pool }

  /// Compresses `plain` as a frame of its own at `level`, with a flush after each 64 KiB.
  ///
  /// The frame has no prefix, so that a session's own chunks are smaller. Compare results for the same sample only:
  /// with 256 KiB, the ratio between levels is within a few percent of that in a session.
  /// - Parameter plain: at most `Limits.chunkBytes`.
  /// - Returns: the compressed size in bytes.
  /// - Throws: `CodecError`; `.noRoom` when the pool has no room for the level now.
  public func measure(_ plain: RawSpan, level: Int32) throws(CodecError) -> Int {
    var compressor = ChunkCompressor(pool: pool)
    let encoding = ChunkEncoding(codec: .zstd, level: level)
    var payload: [UInt8] = []
    var (start, total) = (0, 0)
    while start < plain.byteCount {
      let part = plain.extracting(start..<min(start + Self.chunkBytes, plain.byteCount))
      payload.removeAll(keepingCapacity: true)
      _ = try compressor.compress(part, as: encoding, into: &payload)
      guard compressor.encoding == encoding else {
        throw CodecError(.noRoom, "no room for a trial of level \(level)")
      }
      start += part.byteCount
      total += payload.count
    }
    return total
  }

  private static let chunkBytes = 64 << 10
}
