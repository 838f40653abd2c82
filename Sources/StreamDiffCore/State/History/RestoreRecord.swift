/// What a restore has brought, and from which history. With it, a follower can tell its restored group from an unrelated one.
///
/// Like `RestoredVersions`, it is a `DisguisedRecord`. Only a restore writes it.
///
///     index u64 LE | ancestors | [tags, unless there are too many]; see `encodedMarks`
package struct RestoreRecord: Hashable, Sendable {
  package static let key: ControlKey = ControlKey(
    kind: .zones, keyspace: DisguisedRecord.restoredVersions.name(1))

  private static let maximumAncestors: Int = 32
  /// Keeps the record within `ControlTable.valueBytes`.
  private static let maximumTags: Int = 960

  /// The index at which the restored log begins.
  package let index: LogIndex
  package let ancestors: [Lineage.Mark]
  /// A hash of each restored tag, with its keyspace and version.
  private let tags: [UInt64]?

  /// - Parameter ancestors: the group and the epochs of the backup, the most important first.
  package init(at index: LogIndex, ancestors: [Lineage.Mark], versions: [KeyspaceName: [VersionRecord]]) {
    self.index = index
    self.ancestors = Array(ancestors.prefix(Self.maximumAncestors))
    let hashes = versions.flatMap { keyspace, records in
      records.flatMap { version in version.tags.map { Self.hash($0, version.number, keyspace) } }
    }
    tags = hashes.count <= Self.maximumTags ? hashes.sorted() : nil
  }

  package init?(in controls: ControlTable) {
    var reader = LittleEndianReader(controls[Self.key] ?? [])
    guard let index = reader.u64(), index < .max, let ancestors = reader.list(.u16, { $0.u64() }) else {
      return nil
    }
    (self.index, self.ancestors, tags) = (LogIndex(index), ancestors, reader.list(.u16, { $0.u64() }))
  }

  package func encode() -> [UInt8] {
    [UInt8](littleEndian: index.rawValue) + ancestors.encodedMarks + (tags?.encodedMarks ?? [])
  }

  /// Whether it is certain that the restore did not put this tag on this version.
  func lacks(_ tag: VersionTag, on version: VersionNumber, in keyspace: KeyspaceName) -> Bool {
    tags?.contains(Self.hash(tag, version, keyspace)) == false
  }

  private static func hash(_ tag: VersionTag, _ version: VersionNumber, _ keyspace: KeyspaceName) -> UInt64 {
    SHA256.digest(Array("\(keyspace) \(version) \(tag)".utf8)).shortened
  }
}

extension Digest {
  /// The first eight bytes, little-endian.
  package var shortened: UInt64 { leadingWord.byteSwapped }
}
