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
}

/// Decides how long a receiver waits for a running encoding before it compares instead.
package struct RootPatchWait: Sendable {
  /// The wait for an encoding of which nothing is known.
  package static let usual = Duration.seconds(5)
  /// The assumed speed of the receiver's link, 200 Mbit/s. Nothing has been sent yet that could measure it.
  private static let linkRate = 25e6
  /// Bytes per second at which a comparison reads and compresses new content.
  private static let comparisonRate = 100e6
  /// An encoding with less new content ends before its speed is known.
  private static let smallBytes = 16 << 20
  /// The time over which the encoder's speed is measured before it counts.
  private static let observation = Duration.milliseconds(500)

  private let targetBytes: Int
  private var putBytes: Int?
  private var progress = RootPatchProgress()
  /// The end of the first frame. The time before it goes into the lists of files, and says nothing about the speed.
  private var first: (time: Duration, content: Int)?

  /// - Parameter targetBytes: the size of the new content.
  package init(targetBytes: Int) { self.targetBytes = targetBytes }

  package mutating func record(_ progress: RootPatchProgress, of putBytes: Int, now: Duration) {
    (self.progress, self.putBytes) = (progress, putBytes)
    if first == nil, progress.content > 0 { first = (now, progress.content) }
  }

  /// Whether the rest of the encoding probably takes less time than the patch saves.
  /// - Parameter waited: how long this receiver has waited.
  package func isWorthwhile(after waited: Duration, now: Duration) -> Bool {
    // The encoder is still reading digests, which takes long only if much has changed.
    guard let putBytes else { return waited < Self.usual + .seconds(min(10, Double(targetBytes) / 500e6)) }
    guard putBytes > Self.smallBytes else { return waited < Self.usual }
    let whole = progress.scaled(toContent: putBytes)
    let gain =
      Double(max(0, whole.unaided - whole.output)) / Self.linkRate + Double(putBytes) / Self.comparisonRate
    guard waited < Self.usual + .seconds(gain) else { return false }
    guard let first, now - first.time >= Self.observation else { return true }
    if waited < Self.usual, progress.output <= progress.unaided / 2 { return true }
    let rate = Double(progress.content - first.content) / (now - first.time).seconds
    return Double(putBytes - progress.content) <= rate * gain
  }
}
