import StreamDiffCore
import StreamDiffFiles

/// Decides whether a new version may follow a repository's latest one. Pruning removes old versions, so a version that does
/// not continue its predecessor would in time replace the only good copy.
///
/// A server that has had more elections since that version than its `EpochHistory` holds cannot show that it continues
/// it. A repository holds either backups or pushes.
enum Succession {
  /// A point in a group's log.
  struct Point: Hashable, Sendable {
    let index: LogIndex
    let history: HistoryID?
  }

  /// Why a state cannot be shown to continue a version.
  /// - Parameters:
  ///   - seen: a later point than the version's, which is known to continue it.
  ///   - groups: what the server has said of forced groups.
  /// - Returns: `nil` if it continues the version.
  static func gap(between version: Point, seen: Point?, and view: LeasedView, among groups: GroupSuccession)
    -> String?
  {
    let index = view.manifest.index
    func ancestry(of point: Point) -> Ancestry {
      view.origin.ancestry(of: point.index, in: point.history?.epoch, applied: index)
    }
    let isSameGroup = view.origin.group == version.history?.group
    switch ancestry(of: version) {
    // A single server gets another id when it becomes a group, but keeps its epochs.
    case .shared: return nil
    case .unknown where isSameGroup: return nil
    case .forgotten where seen.map(ancestry) == .shared: return nil
    case _ where !isSameGroup:
      guard let own = view.origin.group, let former = version.history,
        let fork = groups.fork(of: own, from: former.group)
      else { return "it is from another group, or from this one before it was restored" }
      if fork.keeps(version.index, in: former.epoch, by: view.origin) { return nil }
      return
        "it is from before a failover, at index \(version.index.rawValue), and the forced survivor's log ended at \(fork.last.index.rawValue)"
    case .ahead:
      return
        "its index \(version.index.rawValue) is higher than the server's \(index.rawValue): the server was rolled back"
    case .unknown, .diverged:
      return "it is from another history of this group: the server was restored or rolled back"
    case .forgotten:
      return
        "it is more than \(EpochHistory.capacity) elections old, so the server cannot confirm its history"
    }
  }

  /// What a new version lacks, compared with its predecessor.
  /// - Parameters:
  ///   - visible: the keyspaces that the server shows, whether they are backed up or not.
  ///   - dueKeys: counts the keys of a keyspace in `previous` whose deadlines have passed. They are no loss. It is called
  ///     only for a keyspace that would cause a warning.
  static func losses(
    from previous: RepositoryManifest, to selected: [SnapshotManifest.Keyspace], visible: SnapshotManifest,
    dueKeys: (KeyspaceName) async throws -> Int
  ) async rethrows -> [String] {
    let entries = Dictionary(selected.map { ($0.name, $0.entries) }) { first, _ in first }
    let former = "v\(previous.version)"
    var losses: [String] = []
    for old in previous.keyspaces {
      guard let count = entries[old.name] else {
        losses.append(
          visible[old.name] != nil
            ? "keyspace \(old.name) is in \(former), but this backup does not select it, so the new version lacks it: "
              + "give each selection its own repository"
            : "keyspace \(old.name) is in \(former), but the server no longer shows it, so the new version lacks it"
        )
        continue
      }
      guard KeyspaceLoss.isNotable(from: old.position.entries, to: count) else { continue }
      let expected = try await old.position.entries - dueKeys(old.name)
      guard KeyspaceLoss.isNotable(from: expected, to: count) else { continue }
      let held = "\(expected) \(expected < old.position.entries ? "unexpired " : "")entries"
      losses.append(
        count == 0
          ? "keyspace \(old.name) is now empty: if that is a mistake, restore its \(held) from \(former)"
          : "keyspace \(old.name) has only \(count) of the \(held) in \(former): "
            + "if that is a mistake, restore them. Prunes keep that version for \(KeyspaceLoss.days) days, "
            + "unless the keyspace has had \(KeyspaceLoss.limit) such losses in that time")
    }
    return losses
  }

  static func mixture(in repository: RepositoryAddress, holdsBackups: Bool) -> ClientFailure {
    let (held, new) = holdsBackups ? ("backups of a group", "push") : ("pushed versions", "backup")
    return ClientFailure(
      .refused,
      "\(repository) holds \(held), which a \(new) would supersede and a prune would then remove: "
        + "give the \(new) its own repository")
  }
}
