/// Recognizes gzip files (RFC 1952) and zip files by their content, and finds the deflate streams in them.
package enum DeflateContainer {
  /// A gzip header, or the local header of a zip member. Its ranges may reach beyond the input.
  struct Header {
    let bytes: Range<Int>
    /// The name of a zip member.
    let name: Range<Int>?
    let hasStream: Bool
  }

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
    var offset = start
    while let header = nextHeader(in: input, from: offset) {
      if header.hasStream { return header.bytes }
      offset = header.bytes.lowerBound + 1
    }
    return nil
  }

  static func nextHeader(in input: Span<UInt8>, from start: Int) -> Header? {
    var offset = start
    while offset < input.count {
      guard mayHaveMagic(input, inWordAt: offset) else {
        offset &+= 8
        continue
      }
      let magic = input.bits(at: 8 * offset).lowest(32)
      if magic == memberMagic {
        let name = offset + 30..<offset + 30 + input.field(at: offset + 26)
        let end = name.upperBound + input.field(at: offset + 28)
        return Header(
          bytes: offset..<end, name: name, hasStream: input.field(at: offset + 8) == deflateMethod)
      }
      // The three highest flags are reserved.
      if magic & 0xE0FF_FFFF == gzipMagic {
        return Header(bytes: offset..<endOfGzipHeader(in: input, at: offset), name: nil, hasStream: true)
      }
      offset += 1
    }
    return nil
  }

  /// Whether the first two bytes of a header start at one of eight offsets.
  @inline(__always)
  private static func mayHaveMagic(_ input: Span<UInt8>, inWordAt offset: Int) -> Bool {
    let ones = 0x0101_0101_0101_0101
    let first = input.bits(at: 8 &* offset)
    let second = input.bits(at: 8 &* offset &+ 8)
    func matches(_ magic: Int) -> Int {
      let different = (first ^ ones &* (magic & 0xFF)) | (second ^ ones &* (magic >> 8 & 0xFF))
      // Only a zero byte starts a borrow.
      return (different &- ones) & ~different & (ones &<< 7)
    }
    return matches(memberMagic) | matches(gzipMagic) != 0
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
