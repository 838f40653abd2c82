/// How far an encoding has come, in bytes.
package struct RootPatchProgress: Hashable, Sendable {
  /// The new values that have been encoded.
  package var content: Int
  /// The patch so far.
  package var output: Int
  /// An estimate of what compression without the base would have made of `content`.
  package var unaided: Int

  package init(content: Int = 0, output: Int = 0, unaided: Int = 0) {
    (self.content, self.output, self.unaided) = (content, output, unaided)
  }

  /// Describes one frame. It compresses a part of the data to estimate `unaided`.
  package init(data: [UInt8], output: Int) throws(CodecError) {
    let count = min(data.count, 32 << 10)
    let part = Array(data.dropFirst((data.count - count) / 2).prefix(count))
    let packed = count == 0 ? 0 : try PrefixCodec.compress(part, prefix: [], level: 1).count
    self.init(content: data.count, output: output, unaided: min(count, packed) * data.count / max(1, count))
  }

  package mutating func add(_ other: Self) {
    content += other.content
    output += other.output
    unaided += other.unaided
  }

  /// The result if `total` bytes of content compress like this content.
  package func scaled(toContent total: Int) -> Self {
    guard content > 0 else { return self }
    let factor = Double(total) / Double(content)
    return Self(content: total, output: Int(Double(output) * factor), unaided: Int(Double(unaided) * factor))
  }

  /// Whether the base has saved less than a tenth.
  package var savesLittle: Bool { output > unaided / 10 * 9 }

  /// Whether the base has saved next to nothing on a part of one frame. If it has saved much on the frame, only a part that
  /// dominates the frame and accounts for its size can be told from the others.
  package func savesLittle(onPartOf bytes: Int) -> Bool {
    if savesLittle { return true }
    guard bytes > content / 2 else { return false }
    return output > scaled(toContent: bytes).unaided / 10 * 9
  }
}
