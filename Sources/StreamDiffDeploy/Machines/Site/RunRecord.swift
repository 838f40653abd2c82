package import StreamDiffCore

/// The contents that a machine has run. The record has a file of its own, which is not synced: its loss only costs a hold that
/// the publisher can lift.
///
///     "SDRUNS01" | `Digest.shortened` u64 of each root, the latest last | CRC32C of all that, u32
package struct RunRecord: Hashable, Sendable {
  private static let magic: [UInt8] = Array("SDRUNS01".utf8)
  /// The file stays within one block, so that a full disk can take it.
  private static let maximumRoots: Int = 256

  private var roots: [UInt64] = []

  package init() {}

  package func contains(_ content: ReleasedContent?) -> Bool {
    guard let root = content?.root else { return false }
    return roots.contains(root.shortened)
  }

  mutating func add(_ content: ReleasedContent?) {
    guard let root = content?.root?.shortened else { return }
    roots = roots.filter { $0 != root }.suffix(Self.maximumRoots - 1) + [root]
  }

  /// A record without roots is an empty file.
  package func encode() -> [UInt8] {
    guard !roots.isEmpty else { return [] }
    var bytes = Self.magic
    for root in roots { bytes += [UInt8](littleEndian: root) }
    return ChecksumPlace.last.adding(to: bytes)
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    guard !bytes.isEmpty else { return }
    guard var reader = LittleEndianReader(file: bytes, magic: Self.magic) else { return nil }
    while let root = reader.u64() { roots.append(root) }
    guard encode() == bytes else { return nil }
  }
}
