import CZstd

/// Compresses bytes as one zstd frame that refers to a prefix which both sides have, as `zstd --patch-from` does.
///
/// A frame has no checksum: another prefix of sufficient length decodes to other bytes without an error, so the caller
/// must verify the result. Calls block, and take a context that `CodecPool` does not count: about 14 MiB at level 9, and
/// 26 MiB from level 13 on.
package enum PrefixCodec {
  /// How densely long-distance matching indexes the prefix and the content.
  package enum Index: Sendable {
    case sparse
    /// On edited text, it takes two thirds of the time of `dense`, for about 2 % more bytes.
    case medium
    /// Eight times as dense as `sparse`, which saves about 6 % on edited text.
    case dense

    /// The shortest match, and the logarithm of the distance between indexed positions; `nil` for zstd's defaults.
    fileprivate var tuning: (leastMatch: Int32, rateLog: Int32)? {
      switch self {
      case .sparse: nil
      case .medium: (48, 5)
      case .dense: (32, 4)
      }
    }
  }

  /// The limit on prefix and content together, which is the largest window that zstd decodes by default.
  package static let maximumBytes = 1 << 27

  /// The levels at which zstd searches lazily, in rows of a large hash table.
  private static let lazyLevels: ClosedRange<Int32> = 6...12

  /// - Parameter mostlyMatches: the prefix has most of the bytes, so that zstd indexes much and searches little.
  package static func compress(
    _ plain: [UInt8], prefix: [UInt8], level: Int32, index: Index = .sparse, mostlyMatches: Bool = false
  ) throws(CodecError) -> [UInt8] {
    let total = prefix.count + plain.count
    guard total <= maximumBytes else {
      throw CodecError(.tooLarge, "prefix and content have \(total) bytes; the limit is \(maximumBytes)")
    }
    // Long-distance matching finds the parts of the prefix that the level's own tables have no room for.
    let windowLog = max(10, Int.bitWidth - total.leadingZeroBitCount)
    var parameters: [(ZSTD_cParameter, Int32)] = [
      (ZSTD_c_compressionLevel, level), (ZSTD_c_windowLog, Int32(min(27, windowLog))),
      (ZSTD_c_enableLongDistanceMatching, 1),
    ]
    if let (leastMatch, rateLog) = index.tuning {
      parameters += [
        (ZSTD_c_ldmMinMatch, leastMatch), (ZSTD_c_ldmHashRateLog, rateLog),
        (ZSTD_c_ldmHashLog, max(6, Int32(windowLog) - rateLog)),
      ]
    }
    if level > lazyLevels.upperBound {
      // The levels' own tables take up to 80 MiB for each thread.
      parameters += [(ZSTD_c_hashLog, 21), (ZSTD_c_chainLog, 22)]
    }
    if mostlyMatches, lazyLevels.contains(level), windowLog > 20 {
      // Hash chains are slower to search than rows, but take half the time to build: their table fits the processor's cache.
      parameters += [
        (streamdiff_zstd_use_rows, Int32(ZSTD_ps_disable.rawValue)), (ZSTD_c_hashLog, 18),
        (ZSTD_c_chainLog, 21),
        (ZSTD_c_searchLog, 3), (ZSTD_c_minMatch, 6),
      ]
    }
    return try compress(plain, prefix: prefix, parameters: parameters)
  }

  /// Compresses without long-distance matching, which adds little for a prefix of a few hundred kilobytes.
  static func compress(_ plain: [UInt8], shortPrefix prefix: [UInt8], level: Int32) throws(CodecError)
    -> [UInt8]
  {
    try compress(plain, prefix: prefix, parameters: [(ZSTD_c_compressionLevel, level)])
  }

  /// Compresses bytes that have few different values and hardly any order. Short repeats among them are accidents, and cost
  /// more than their Huffman codes.
  static func compress(symbols: [UInt8]) throws(CodecError) -> [UInt8] {
    try compress(
      symbols, prefix: [],
      parameters: [(ZSTD_c_compressionLevel, 1), (ZSTD_c_minMatch, 7), (ZSTD_c_hashLog, 6)])
  }

  private static func compress(_ plain: [UInt8], prefix: [UInt8], parameters: [(ZSTD_cParameter, Int32)])
    throws(CodecError) -> [UInt8]
  {
    let context = try CompressionContext.onHugePages()
    defer { extendLifetime(context) }
    for (parameter, value) in parameters {
      try Zstd.check(
        unsafe ZSTD_CCtx_setParameter(context.pointer, parameter, value), "set parameter \(parameter)")
    }
    var frame = [UInt8](repeating: 0, count: ZSTD_compressBound(plain.count))
    let result = unsafe prefix.withUnsafeBytes { prefix in
      let status = unsafe ZSTD_CCtx_refPrefix(context.pointer, prefix.baseAddress, prefix.count)
      guard ZSTD_isError(status) == 0 else { return status }
      return unsafe ZSTD_compress2(context.pointer, &frame, frame.count, plain, plain.count)
    }
    return Array(frame[..<(try Zstd.check(result, "compress against a prefix"))])
  }

  /// - Parameter plainBytes: the size of the result, which is allocated first: the caller bounds it.
  /// - Throws: unless the frame holds exactly `plainBytes`.
  package static func decompress(_ frame: [UInt8], prefix: [UInt8], plainBytes: Int) throws(CodecError)
    -> [UInt8]
  {
    guard (0...maximumBytes).contains(plainBytes) else {
      throw CodecError(.tooLarge, "a frame of \(plainBytes) bytes; the limit is \(maximumBytes)")
    }
    // Decoding in one call allocates no window, whatever the frame's header asks for.
    let context = try DecompressionContext()
    defer { extendLifetime(context) }
    var plain = [UInt8](repeating: 0, count: plainBytes)
    let result = unsafe prefix.withUnsafeBytes { prefix in
      let status = unsafe ZSTD_DCtx_refPrefix(context.pointer, prefix.baseAddress, prefix.count)
      guard ZSTD_isError(status) == 0 else { return status }
      return unsafe ZSTD_decompressDCtx(context.pointer, &plain, plainBytes, frame, frame.count)
    }
    guard try Zstd.check(result, "decompress against a prefix") == plainBytes else {
      throw CodecError(.malformed, "a frame holds \(result) bytes instead of \(plainBytes)")
    }
    return plain
  }
}
