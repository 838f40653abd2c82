import CZstd

/// Compresses blocks as independent zstd frames, so that each can be read alone.
package enum BlockCodec {
  package static func compress(_ plain: [UInt8], level: Int32 = 1) throws(CodecError) -> [UInt8] {
    var result = 0
    let capacity = ZSTD_compressBound(plain.count)
    let frame = unsafe [UInt8](unsafeUninitializedCapacity: capacity) { buffer, count in
      result = unsafe ZSTD_compress(buffer.baseAddress, capacity, plain, plain.count, level)
      count = ZSTD_isError(result) == 0 ? result : 0
    }
    try Zstd.check(result, "compress a block")
    return frame
  }

  /// - Throws: unless the frame holds exactly `plainBytes`.
  package static func decompress(_ frame: UnsafeRawBufferPointer, plainBytes: Int) throws(CodecError)
    -> [UInt8]
  {
    var plain = [UInt8](repeating: 0, count: plainBytes)
    let result = unsafe ZSTD_decompress(&plain, plainBytes, frame.baseAddress, frame.count)
    guard try Zstd.check(result, "decompress a block") == plainBytes else {
      throw CodecError(.malformed, "a block holds \(result) bytes instead of \(plainBytes)")
    }
    return plain
  }
}
