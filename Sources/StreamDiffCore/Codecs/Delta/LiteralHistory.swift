/// Compresses the literals of a round's packed groups. Both sides keep one, and pass it the same groups in the same order.
///
/// The prefix of a group is the end of the earlier literals, followed by the blocks that the group reuses. Changed text
/// resembles the text around it, which the session's own codec never sees.
struct LiteralHistory: Sendable {
  /// Four times as much saves another half per cent, and takes twice as long.
  private static let keptBytes = 256 << 10

  private var recent: [UInt8] = []
  /// A quick sender indexes only the blocks. They end the prefix, so the receiver needs no notice of that.
  var effort: PatchEffort = .thorough

  mutating func pack(_ literals: [UInt8], beside blocks: [UInt8], level: Int32) throws(CodecError) -> [UInt8]
  {
    let frame =
      switch effort {
      case .quick: try PrefixCodec.compress(literals, shortPrefix: blocks, level: level)
      case .thorough:
        try PrefixCodec.compress(literals, prefix: recent + blocks, level: level, index: .dense)
      }
    remember(literals)
    return frame
  }

  /// The caller verifies the result: other blocks than the sender's give other bytes.
  mutating func unpack(_ frame: [UInt8], bytes: Int, beside blocks: [UInt8]) throws(CodecError) -> [UInt8] {
    let literals = try PrefixCodec.decompress(frame, prefix: recent + blocks, plainBytes: bytes)
    remember(literals)
    return literals
  }

  private mutating func remember(_ literals: [UInt8]) {
    let added = literals.suffix(Self.keptBytes)
    recent.removeFirst(max(0, recent.count + added.count - Self.keptBytes))
    recent += added
  }
}
