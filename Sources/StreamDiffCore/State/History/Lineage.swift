/// Where a group's history comes from, and when in it a version got its name. versions.proto describes the fields.
package struct Lineage: Hashable, Sendable {
  /// Half of a random id of a group or an epoch.
  package typealias Mark = UInt64

  /// The log entry that published a version, or pointed a tag at it.
  package struct Naming: Hashable, Sendable {
    package let index: LogIndex
    /// `nil` if the group has forgotten it.
    package let epoch: Mark?

    package init(index: LogIndex, epoch: Mark?) {
      self.index = index
      self.epoch = epoch
    }
  }

  /// The oldest first.
  package var epochs: [Mark]
  package var ancestors: [Mark]
  /// `nil` if the name dates from the latest restore, or from before it.
  package var naming: Naming?
  /// Where the tag's rollout in batches began. Restores and mirrors have none of their source's, unlike a copied directory.
  package var candidate: Naming?
  /// Where the keyspace was detached from a mirror. No name up to this index counts, even if a follower has watched it.
  package var detachedAt: LogIndex = .zero

  package init(epochs: [Mark] = [], ancestors: [Mark] = [], naming: Naming? = nil) {
    self.epochs = epochs
    self.ancestors = ancestors
    self.naming = naming
  }

  package init(_ history: EpochHistory, restore: RestoreRecord?) {
    self.init(epochs: history.epochs.map(\.id.low), ancestors: restore?.ancestors ?? [])
  }
}

extension Lineage {
  /// Treats a detached mirror as a restore of its source, and of the groups that came before that.
  package mutating func descend(from mirrored: MirrorHistory) {
    guard mirrored.detachedRoot != nil else { return }
    let groups = mirrored.sources + mirrored.handovers.map(\.group)
    ancestors += groups.map(\.low) + (mirrored.anchor.map { [$0.epoch.low] } ?? [])
    detachedAt = mirrored.detachedAt
    if let naming, naming.index <= detachedAt { self.naming = nil }
  }

  /// Takes the move that a follower has watched.
  package mutating func note(watched naming: Naming?) {
    self.naming = naming.flatMap { $0.index > detachedAt ? $0 : nil }
  }
}

extension Lineage.Naming {
  /// - Parameter tag: a tag of the version, and the index of its last move; `nil` for the publication alone.
  package init?(
    of version: VersionRecord, in keyspace: KeyspaceName, tag: (name: VersionTag, moved: LogIndex?)?,
    _ history: EpochHistory, restore: RestoreRecord?
  ) {
    // The first atomic push after a restore publishes the restored content before its own.
    if tag == nil, version.isAdopted { return nil }
    let start = restore.map { $0.index + 1 } ?? .zero
    var index = max(version.index, tag?.moved ?? .zero)
    // Creating a tag records no move.
    if let tag, restore?.lacks(tag.name, on: version.number, in: keyspace) == true {
      index = max(index, start)
    }
    // `--force-new-group` keeps the epochs, and skips a gap between two of them.
    let afterGap = zip(history.epochs, history.epochs.dropFirst()).reversed().first {
      LogIndex($1.start - $0.start).followsRestore
    }
    guard index >= start, index >= afterGap?.1.start ?? .zero else { return nil }
    self.init(index: index, epoch: history.epoch(at: index)?.low)
  }
}

extension [Lineage.Mark] {
  /// `count u16 | each u64`, little-endian.
  var encodedMarks: [UInt8] { [UInt8](littleEndian: UInt16(count)) + flatMap { [UInt8](littleEndian: $0) } }
}

extension HistoryID {
  package var marks: [Lineage.Mark] { [group.low] + (epoch.map { [$0.low] } ?? []) }
}

extension ExportOrigin {
  /// The group, then its epochs from the newest one back.
  package var marks: [Lineage.Mark] {
    (group.map { [$0.low] } ?? []) + epochs.epochs.reversed().map(\.id.low)
  }
}
