/// The version and the root that a machine runs, or that a rollout ships.
package struct ReleasedContent: Hashable, Sendable {
  /// 0 in a keyspace without versions.
  package var version: UInt64
  /// The root of the whole version, also after a partial pull; `nil` if it is unknown.
  package var root: Digest?

  package init(version: UInt64, root: Digest?) {
    self.version = version
    self.root = root
  }

  package init(_ version: VersionLog.Version) { self.init(version: version.number, root: version.root) }

  /// Compares roots, because a keyspace that was dropped or restored may give its numbers to other content.
  package func hasSameRoot(as other: ReleasedContent?) -> Bool { root != nil && root == other?.root }
}

extension ReleasedContent {
  /// `version u64 LE | has root u8 | [root 32]`
  package func encode() -> [UInt8] { [UInt8](littleEndian: version) + (root.map { [1] + $0.bytes } ?? [0]) }

  package init?(reading reader: inout LittleEndianReader) {
    guard let version = reader.u64(), let hasRoot = reader.u8() else { return nil }
    self.init(version: version, root: hasRoot == 0 ? nil : reader.digest())
  }

  /// Such as "v12", for messages.
  package var name: String {
    version == 0 ? "root \(root?.description.prefix(12) ?? "unknown")" : "v\(version)"
  }
}
