/// Recognizes gzip files (RFC 1952) and zip files by their content, and finds the deflate streams in them.
package enum DeflateContainer {
  private static let gzipMagic: Int = 0x08_8B1F
  private static let memberMagic: Int = 0x0403_4B50
  private static let directoryMagic: Int = 0x0201_4B50
  private static let deflateMethod: Int = 8
  /// A longer name or comment in a gzip header counts as ending there.
  private static let longestText: Int = 4096

  /// Whether a file has deflate streams. A zip file may follow a script that runs it. One that only stores its members, as a
  /// PyTorch checkpoint does, has none.
  /// - Parameters:
  ///   - head: the first piece of the file.
  ///   - tail: reads its last pieces, which have the directory of a zip file. It is called only if the head leaves a doubt.
  package static func hasStreams(head: ArraySlice<UInt8>, tail: () throws -> [UInt8]) rethrows -> Bool {
    let magic = head.span.bits(at: 0)
    if magic.lowest(24) == gzipMagic { return true }
    guard magic.lowest(32) == memberMagic || head.starts(with: "#!".utf8) else { return false }
    if nextStream(in: head.span, from: 0) != nil { return true }
    let end = try tail()
    return end.indices.contains {
      end.span.bits(at: 8 * $0).lowest(32) == directoryMagic && end.span.field(at: $0 + 10) == deflateMethod
    }
  }

  /// Whether these bytes from the middle of a file can be compressed ones. It looks at 64 of them, and rules out text.
  package static func mayBeCompressed(_ bytes: ArraySlice<UInt8>) -> Bool {
    stride(from: bytes.startIndex, to: bytes.endIndex, by: bytes.count / 64 | 1).count { bytes[$0] >= 0x80 }
      >= 8
  }

  /// Finds the next gzip header, or local header of a deflated zip member. These rules are part of the patch format.
  /// - Returns: the bytes of that header. The stream follows them, unless they reach beyond the input.
  static func nextStream(in input: Span<UInt8>, from start: Int) -> Range<Int>? {
    for offset in stride(from: start, to: input.count, by: 1)
    where input[offset] == 0x1F || input[offset] == 0x50 {
      let magic = input.bits(at: 8 * offset).lowest(32)
      if magic == memberMagic, input.field(at: offset + 8) == deflateMethod {
        return offset..<offset + 30 + input.field(at: offset + 26) + input.field(at: offset + 28)
      }
      // The three highest flags are reserved.
      if magic & 0xE0FF_FFFF == gzipMagic { return offset..<endOfGzipHeader(in: input, at: offset) }
    }
    return nil
  }

  private static func endOfGzipHeader(in input: Span<UInt8>, at start: Int) -> Int {
    let flags = input.field(at: start + 3)
    let hasChecksum = flags & 2 != 0
    let hasExtraField = flags & 4 != 0
    let texts = (flags & 24).nonzeroBitCount
    var end = start + 10
    if hasExtraField { end += 2 + input.field(at: end) }
    for _ in 0..<texts {
      let limit = min(input.count, end + longestText)
      while end < limit, input[end] != 0 { end += 1 }
      end += 1
    }
    return end + (hasChecksum ? 2 : 0)
  }
}

extension Span<UInt8> {
  /// The little-endian number in two bytes.
  fileprivate func field(at offset: Int) -> Int { bits(at: 8 * offset).lowest(16) }
}
