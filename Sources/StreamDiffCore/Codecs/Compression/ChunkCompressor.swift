import CZstd

/// Encodes a stream of chunks. Chunks are flushes of one zstd frame, so that each can refer to those before it. A
/// change of codec or level ends the frame, since zstd ignores it within one; the next frame starts with the last
/// plain bytes, at most `prefixBytes`, as its prefix.
@safe public struct ChunkCompressor: ~Copyable, @unchecked Sendable {  // the context has one owner
  /// The longest prefix of a new frame. It determines what a new frame costs (60 µs at level 1, 370 µs at 12, 15 ms at
  /// 19): twice as many bytes take twice the time and gain at most 2 % where levels change every 64 KiB.
  static let prefixBytes = 256 << 10

  private let pool: CodecPool
  private var history = PlainHistory(capacity: prefixBytes)
  /// The pool keeps the open frame between chunks under this number.
  private let number: UInt64

  /// How the last chunk was encoded. Its level is lower than requested when the pool had no room for it.
  public private(set) var encoding = ChunkEncoding.plain

  /// - Parameter pool: lends a context for as long as a frame is open.
  public init(pool: CodecPool = .node) {
    self.pool = pool
    number = pool.newFrameNumber()
  }

  deinit { _ = pool.takeFrame(number) }

  /// The last plain bytes, whether compressed or not, at most 256 KiB: a sample for a `CodecProbe`.
  public mutating func recentPlain(_ limit: Int) -> [UInt8] { history.last(limit) }

  /// Appends the payload of one chunk to `output`.
  /// - Parameter plain: at most `Limits.chunkBytes`.
  /// - Throws: `CodecError`, with `output` unchanged; the chunk may be tried again.
  public mutating func compress(
    _ plain: RawSpan, as requested: ChunkEncoding, into output: inout [UInt8]
  ) throws(CodecError) -> EncodedFrame {
    try Self.check(plain)
    var encoded = EncodedFrame(isNewFrame: false, prefixLength: 0)
    switch requested.codec {
    case .none:
      let payload = unsafe plain.withUnsafeBytes { unsafe [UInt8]($0) }
      try pass(payload)
      output += payload
      return encoded
    case .snappy:
      _ = pool.takeFrame(number)
      output += Snappy.compress(plain)
      encoding = .snappy
    case .zstd:
      let start = output.count
      do {
        var open: OpenFrame
        if let frame = continuedFrame(at: requested.level) {
          open = frame
        } else {
          (open, encoded) = try startFrame(level: requested.level)
        }
        try unsafe flush(plain, open.pooled.context.pointer, into: &output)
        if encoded.isNewFrame { open.pooled.recount() }
        open.plainBytes += plain.byteCount
        encoding = ChunkEncoding(codec: .zstd, level: open.parameters.level)
        pool.keep(open, number)
      } catch {
        output.removeSubrange(start...)
        throw error
      }
    }
    history.append(plain)
    return encoded
  }

  /// Takes note of a chunk whose payload is its plain bytes. It has the effect of `compress` without compression, and saves
  /// the copy.
  public mutating func pass(_ plain: [UInt8]) throws(CodecError) {
    unsafe try Self.check(plain.span.bytes)
    _ = pool.takeFrame(number)
    encoding = .plain
    history.append(plain)
  }

  private static func check(_ plain: RawSpan) throws(CodecError) {
    guard plain.byteCount <= Limits.chunkBytes else {
      throw CodecError(.tooLarge, "a chunk of \(plain.byteCount) bytes exceeds \(Limits.chunkBytes)")
    }
  }

  /// - Returns: `nil` when a new frame has to begin. The context of the old one has then returned to the pool.
  private func continuedFrame(at level: Int32) -> OpenFrame? {
    guard let frame = pool.takeFrame(number), frame.requestedLevel == level,
      !pool.shouldEndFrame(
        frame.parameters, requested: level, plainBytes: frame.plainBytes, bytes: frame.pooled.bytes)
    else { return nil }
    return frame
  }

  private mutating func startFrame(level: Int32) throws(CodecError) -> (OpenFrame, EncodedFrame) {
    let (pooled, parameters) = try pool.compressor(level)
    let context = unsafe pooled.context.pointer
    try unsafe parameters.set(context)
    let prefix = unsafe history.freeze(history.count)
    if unsafe !prefix.isEmpty {
      try Zstd.check(unsafe ZSTD_CCtx_refPrefix(context, prefix.baseAddress, prefix.count), "take a prefix")
    }
    return (
      OpenFrame(pooled: pooled, parameters: parameters, requestedLevel: level),
      EncodedFrame(isNewFrame: true, prefixLength: prefix.count)
    )
  }

  private func flush(
    _ plain: RawSpan, _ context: OpaquePointer, into output: inout [UInt8]
  ) throws(CodecError) {
    var consumed = 0
    var remaining = 1
    while remaining > 0 || consumed < plain.byteCount {
      let room = ZSTD_compressBound(plain.byteCount - consumed) + 64
      try output.append(addingCapacity: room) { target throws(CodecError) in
        try unsafe target.withUnsafeMutableBufferPointer { target, count throws(CodecError) in
          try unsafe plain.withUnsafeBytes { plain throws(CodecError) in
            var input = unsafe ZSTD_inBuffer(src: plain.baseAddress, size: plain.count, pos: consumed)
            var sink = unsafe ZSTD_outBuffer(
              dst: target.baseAddress.map { unsafe $0 + count }, size: room, pos: 0)
            let result = unsafe ZSTD_compressStream2(context, &sink, &input, ZSTD_e_flush)
            remaining = try Zstd.check(result, "compress")
            consumed = unsafe input.pos
            unsafe count += sink.pos
          }
        }
      }
    }
  }
}
