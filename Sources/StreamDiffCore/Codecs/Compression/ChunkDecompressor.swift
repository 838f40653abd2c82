import CZstd

/// Decodes the payloads of a `ChunkCompressor`. Input may be hostile: output never exceeds the declared length, and
/// zstd's window never exceeds 1 MiB.
@safe public struct ChunkDecompressor: ~Copyable, @unchecked Sendable {  // the context has one owner
  /// The longest prefix that a sender may use. Ours use half of it.
  static let prefixBytes = 512 << 10

  private let pool: CodecPool
  /// Set while a frame is open.
  private var pooled: PooledContext<DecompressionContext>?
  private var history = PlainHistory(capacity: prefixBytes)
  /// Whether the next chunk may continue the frame of the last one.
  private var isOpen = false

  /// - Parameter pool: lends a context for as long as a frame is open.
  public init(pool: CodecPool = .node) { self.pool = pool }

  /// Appends exactly `plainLength` bytes to `output`. The other parameters are the chunk's header.
  /// - Throws: `CodecError`, with `output` unchanged. Chunks that continue the frame are refused afterwards.
  public mutating func decompress(
    _ payload: RawSpan, codec: Codec, isNewFrame: Bool, prefixLength: Int, plainLength: Int,
    into output: inout [UInt8]
  ) throws(CodecError) {
    guard codec == .zstd else {
      isOpen = false
      try Self.check(isNewFrame, prefixLength, plainLength)
      let plain: [UInt8]
      if codec == .snappy {
        plain = try Snappy.decompress(payload, plainLength: plainLength)
      } else {
        plain = unsafe payload.withUnsafeBytes { unsafe [UInt8]($0) }
      }
      try pass(plain, isNewFrame: isNewFrame, prefixLength: prefixLength, plainLength: plainLength)
      output += plain
      return
    }
    try Self.check(isNewFrame, prefixLength, plainLength)
    let start = output.count
    let wasOpen = isOpen
    isOpen = false
    defer { if !isOpen { pooled = nil } }
    if isNewFrame { try startFrame(prefixLength) }
    guard let pooled, isNewFrame || wasOpen else {
      throw CodecError(.malformed, "a chunk continues a frame that is not open")
    }
    do {
      isOpen = try unsafe decode(payload, plainLength, pooled.context.pointer, into: &output)
      if isNewFrame { pooled.recount() }
    } catch {
      output.removeSubrange(start...)
      throw error
    }
    unsafe history.append(output.span.extracting(start...).bytes)
  }

  /// Takes note of a chunk whose payload is its plain bytes. It has the effect of `decompress`, and saves the copy.
  /// - Throws: `CodecError`. Chunks that continue the frame are refused afterwards.
  public mutating func pass(
    _ payload: [UInt8], isNewFrame: Bool, prefixLength: Int, plainLength: Int
  ) throws(CodecError) {
    (isOpen, pooled) = (false, nil)
    try Self.check(isNewFrame, prefixLength, plainLength)
    guard !isNewFrame else { throw CodecError(.malformed, "an uncompressed chunk starts no frame") }
    guard payload.count == plainLength else {
      throw CodecError(.malformed, "\(payload.count) uncompressed bytes declared as \(plainLength)")
    }
    history.append(payload)
  }

  private static func check(_ isNewFrame: Bool, _ prefixLength: Int, _ plainLength: Int) throws(CodecError) {
    guard plainLength <= Limits.chunkBytes else {
      throw CodecError(.tooLarge, "a chunk of \(plainLength) plain bytes exceeds \(Limits.chunkBytes)")
    }
    guard plainLength >= 0 else { throw CodecError(.malformed, "a plain length of \(plainLength)") }
    guard isNewFrame || prefixLength == 0 else {
      throw CodecError(.malformed, "a prefix of \(prefixLength) bytes inside a frame")
    }
  }

  private mutating func startFrame(_ prefixLength: Int) throws(CodecError) {
    guard prefixLength >= 0, prefixLength <= history.count else {
      throw CodecError(.malformed, "a prefix of \(prefixLength) bytes where the history has \(history.count)")
    }
    if pooled == nil { pooled = try pool.decompressor() }
    guard let context = unsafe pooled?.context.pointer else { preconditionFailure("no context") }
    try Zstd.check(unsafe ZSTD_DCtx_reset(context, ZSTD_reset_session_only), "start a frame")
    let prefix = unsafe history.freeze(prefixLength)
    if unsafe !prefix.isEmpty {
      try Zstd.check(unsafe ZSTD_DCtx_refPrefix(context, prefix.baseAddress, prefix.count), "take a prefix")
    }
  }

  /// - Returns: whether the frame is still open.
  private func decode(
    _ payload: RawSpan, _ plainLength: Int, _ context: OpaquePointer, into output: inout [UInt8]
  ) throws(CodecError) -> Bool {
    guard payload.byteCount > 0 || plainLength > 0 else { return true }
    var isEnded = false
    try output.append(addingCapacity: plainLength) { target throws(CodecError) in
      try unsafe target.withUnsafeMutableBufferPointer { target, count throws(CodecError) in
        try unsafe payload.withUnsafeBytes { payload throws(CodecError) in
          var input = unsafe ZSTD_inBuffer(src: payload.baseAddress, size: payload.count, pos: 0)
          var sink = unsafe ZSTD_outBuffer(
            dst: target.baseAddress.map { unsafe $0 + count }, size: plainLength, pos: 0)
          while unsafe !isEnded && (input.pos < input.size || sink.pos < sink.size) {
            let before = unsafe (input.pos, sink.pos)
            let result = unsafe ZSTD_decompressStream(context, &sink, &input)
            isEnded = try Zstd.check(result, "decompress") == 0
            if unsafe (input.pos, sink.pos) == before { break }
          }
          guard unsafe input.pos == input.size, unsafe sink.pos == plainLength else {
            throw unsafe CodecError(
              .malformed,
              "\(input.pos) of \(input.size) bytes gave \(sink.pos) plain bytes of \(plainLength)")
          }
          if !isEnded { try unsafe expectNothingMore(context, &input, plainLength) }
          count += plainLength
        }
      }
    }
    return !isEnded
  }

  /// Called when all input is consumed and the output is full: throws if the decoder could produce more.
  private func expectNothingMore(
    _ context: OpaquePointer, _ input: inout ZSTD_inBuffer, _ plainLength: Int
  ) throws(CodecError) {
    var extra: UInt8 = 0
    try unsafe withUnsafeMutableBytes(of: &extra) { extra throws(CodecError) in
      var sink = unsafe ZSTD_outBuffer(dst: extra.baseAddress, size: 1, pos: 0)
      try Zstd.check(unsafe ZSTD_decompressStream(context, &sink, &input), "decompress")
      guard unsafe sink.pos == 0 else {
        throw CodecError(.malformed, "a chunk expands beyond its \(plainLength) plain bytes")
      }
    }
  }
}
