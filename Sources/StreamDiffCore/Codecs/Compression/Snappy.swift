import CSnappy

/// Snappy's raw format. Each chunk is compressed by itself, so neither side keeps a context.
package enum Snappy {
  package static func compress(_ plain: RawSpan) -> [UInt8] {
    var length = snappy_max_compressed_length(plain.byteCount)
    var payload = [UInt8](repeating: 0, count: length)
    let status = unsafe plain.withUnsafeBytes {
      unsafe snappy_compress($0.baseAddress, $0.count, &payload, &length)
    }
    precondition(status == SNAPPY_OK, "Snappy exceeded its own bound for \(plain.byteCount) bytes")
    payload.removeLast(payload.count - length)
    return payload
  }

  /// - Throws: `.malformed` unless the payload expands to exactly `plainLength` bytes.
  package static func decompress(_ payload: RawSpan, plainLength: Int) throws(CodecError) -> [UInt8] {
    var length = plainLength
    var plain = [UInt8](repeating: 0, count: length)
    let status = unsafe payload.withUnsafeBytes {
      unsafe snappy_uncompress($0.baseAddress, $0.count, &plain, &length)
    }
    guard status == SNAPPY_OK, length == plainLength else {
      throw CodecError(.malformed, "a Snappy payload does not expand to its \(plainLength) plain bytes")
    }
    return plain
  }

  /// - Returns: whether the payload expands to exactly the size of `plain`.
  package static func decompress(_ payload: RawSpan, into plain: UnsafeMutableRawBufferPointer) -> Bool {
    var length: Int = plain.count
    let status: snappy_status = unsafe payload.withUnsafeBytes {
      unsafe snappy_uncompress($0.baseAddress, $0.count, plain.baseAddress, &length)
    }
    return status == SNAPPY_OK && length == plain.count
  }
}
