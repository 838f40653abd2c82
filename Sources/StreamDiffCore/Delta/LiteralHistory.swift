/// Compresses the literals of a round's packed groups. Both sides keep one, and pass it the same groups in the same order.
///
/// The prefix of a group is the end of the earlier literals, followed by the blocks that the group reuses. Changed text
/// resembles the text around it, which the session's own codec never sees.
struct LiteralHistory: Sendable {
  /// Four times as much saves another half per cent, and takes twice as long.
  private static let keptBytes = 256 << 10

  private var recent: [UInt8] = []

  mutating func pack(_ literals: [UInt8], beside blocks: [UInt8], level: Int32) throws(CodecError) -> [UInt8]
  {
    let frame = try PrefixCodec.compress(literals, prefix: recent + blocks, level: level, isThorough: true)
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
    recent = Array((recent + literals).suffix(Self.keptBytes))
  }
}
