import StreamDiffCore

/// A decompressed frame, with its values cut and hashed. Making one needs neither the base nor other frames, so
/// any thread can do it.
struct DecodedFrame: Sendable {
  let content: UnverifiedFrame.Content
  /// The values and pieces of which the data consists, in order.
  let items: [FileList.Item]

  init(_ frame: UnverifiedFrame, checksDigest: Bool) throws(RootPatchError) {
    content = try checksDigest ? frame.verified() : frame.unverified()
    var reader = LittleEndianReader(content.data)
    var parts: [ArraySlice<UInt8>] = []
    func take(_ count: Int) throws(RootPatchError) -> ArraySlice<UInt8> {
      guard let bytes = reader.take(count) else { throw RootPatchError("a frame has too little data") }
      return bytes
    }
    for step in content.plan.steps {
      switch step {
      case .put(_, let bytes, _), .piece(let bytes): parts.append(try take(bytes))
      case .cut(let bytes):
        var rest = try take(bytes)
        for length in FastCDC.lengths(of: rest) {
          parts.append(rest.prefix(length))
          rest = rest.dropFirst(length)
        }
      case .delete, .deleteAll, .beginFile, .source, .keep, .again, .endFile, .hold, .take: break
      }
    }
    guard reader.remaining == 0 else { throw RootPatchError("a frame has unused data") }
    items = zip(parts, SHA256.digests(of: parts)).map { FileList.Item(digest: $1, length: $0.count) }
  }

  /// Hands out the items of a frame with their bytes, as its steps ask for them.
  struct Cursor {
    private let frame: DecodedFrame
    private var index: Int = 0
    private(set) var offset: Int = 0

    init(_ frame: DecodedFrame) { self.frame = frame }

    /// - Returns: also the parts of the prefix that the bytes come from, as far as the frame tells.
    mutating func next() -> (item: FileList.Item, bytes: [UInt8], origins: [Range<Int>]) {
      let item = frame.items[index]
      let range = offset..<offset + item.length
      (index, offset) = (index + 1, range.upperBound)
      return (item, Array(frame.content.data[range]), frame.content.alignment.sources(of: range))
    }
  }
}

extension FastCDC {
  /// The lengths of the pieces of `bytes`.
  static func lengths(of bytes: ArraySlice<UInt8>) -> [Int] {
    var lengths: [Int] = []
    var rest = bytes
    while !rest.isEmpty {
      let length = cut(rest.span.bytes)
      lengths.append(length)
      rest.removeFirst(length)
    }
    return lengths
  }
}
