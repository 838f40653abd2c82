import StreamDiffCore

/// Names the tree of a rollout's candidate. That tree becomes the good one only when the channel names its version. The record
/// has a file of its own.
///
///     "SDTRIA01" | tree text | has started u8 | former tree text, if any | CRC32C of all that, u32
package struct TrialRecord: Hashable, Sendable {
  private static let magic: [UInt8] = Array("SDTRIA01".utf8)

  package let tree: String
  /// Whether `--exec` has succeeded, so that a restart of the pull does not restart the service out of turn.
  package var hasStarted: Bool
  /// The good tree of a machine without `--exec`, which activates none.
  package let former: String?

  package init(tree: String, hasStarted: Bool = false, former: String? = nil) {
    self.former = former
    self.tree = tree
    self.hasStarted = hasStarted
  }

  package func encode() -> [UInt8] {
    var bytes = Self.magic + tree.encodedText + [hasStarted ? 1 : 0]
    if let former { bytes += former.encodedText }
    return ChecksumPlace.last.adding(to: bytes)
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    guard var reader = LittleEndianReader(file: bytes, magic: Self.magic) else { return nil }
    guard let tree = reader.text(.u16), let flag = reader.u8() else { return nil }
    self.init(tree: tree, hasStarted: flag != 0, former: reader.text(.u16))
    guard encode() == bytes else { return nil }
  }
}
