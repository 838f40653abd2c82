/// Decides which versions a backup holds if its server cannot read all of them.
extension TaggedHistory {
  /// - Parameter lost: versions other than the newest.
  package func without(_ lost: [VersionNumber]) -> TaggedHistory {
    precondition(!lost.contains(head.number), "\(head.number) is the newest version")
    return replacingVersions(with: versions.filter { !lost.contains($0.number) })
  }

  /// The histories that a backup tries in turn if the newest version is damaged. Each ends with an older version.
  /// - Parameter saved: the newest version of the last backup. The last history ends with it, even if it has no tag, so that
  ///   a backup never has older content than its predecessor.
  package func fallbacks(downTo saved: VersionRecord? = nil) -> [TaggedHistory] {
    var candidates = older
    var lowest = 0
    if var saved, continues(saved) {
      lowest = candidates.count { $0.number < saved.number }
      saved.tags = []
      if !candidates.contains(where: { $0.number == saved.number }) { candidates.insert(saved, at: lowest) }
    }
    return (lowest..<candidates.count).reversed().map { replacingVersions(with: Array(candidates[...$0])) }
  }

  /// Whether this history has every version of `other`, with at least the same tags.
  package func includes(_ other: TaggedHistory) -> Bool {
    other.versions.allSatisfy { version in
      guard let own = versions.first(where: { $0.number == version.number }) else { return false }
      return own.root == version.root && Set(own.tags).isSuperset(of: version.tags)
    }
  }

  /// False for a version of a dropped keyspace whose name and numbers this one has reused.
  private func continues(_ saved: VersionRecord) -> Bool {
    guard saved.number < head.number else { return false }
    guard let nearest = versions.last(where: { $0.number <= saved.number }) else { return true }
    if nearest.number == saved.number { return nearest.root == saved.root }
    return nearest.note.time <= saved.note.time
  }

  private func replacingVersions(with records: [VersionRecord]) -> TaggedHistory {
    guard var history = TaggedHistory(of: records, keep: keep) else {
      preconditionFailure("no version is left")
    }
    history.ledger = ledger
    // Otherwise a reader would get the newest version in place of the lost one.
    if defaultVersion == .stable, history.defaultVersion != .stable { history.ledger.wasStableRemoved = true }
    return history
  }
}

extension SnapshotManifest.Keyspace {
  /// This keyspace as it is in one of its versions.
  package func at(_ version: VersionRecord) -> Self {
    Self(name: name, kind: kind, position: version.position, hasUnfinishedPush: version.hasUnfinishedPush)
  }
}
