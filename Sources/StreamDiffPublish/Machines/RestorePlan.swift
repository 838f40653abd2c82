package import StreamDiffCore

/// Decides which channels of a backup a restore brings back, in which order, and whether they fit into `VersionLimits`.
package struct RestorePlan: Sendable {
  package enum Scope: Hashable, Sendable {
    /// `stable`, and the channels that nobody has removed since the backup.
    case standing
    case all
    case channel(VersionTag)
  }

  /// Begins the message of a version that was older than that of `stable` in its backup. Its new number is higher all the
  /// same, so `promote` looks for this.
  package static let olderMark: String = "older than stable: "

  /// `stable` comes first, so that nothing else can keep it from coming back. The others follow, the oldest version first.
  package let channels: [TaggedHistory.Channel]
  /// The backup's channels that stay removed.
  package let removed: [VersionTag]
  private let live: VersionLog

  /// - Parameter live: the keyspace that is to be restored; empty if it is missing or has no versions.
  package init(of backup: TaggedHistory, _ scope: Scope, over live: VersionLog) {
    let existing = Set(live.versions.flatMap(\.tags))
    let revives: Bool = scope == .all || !live.continues(backup)
    var chosen: [TaggedHistory.Channel] = []
    var removed: [VersionTag] = []
    for channel in backup.channels {
      if case .channel(let name) = scope {
        if channel.name == name { chosen.append(channel) }
      } else if revives || channel.name == .stable || existing.contains(channel.name.description) {
        chosen.append(channel)
      } else {
        removed.append(channel.name)
      }
    }
    // Channels with the content of `stable` follow it at once, and so share its new version.
    let root: Digest? = chosen.first { $0.name == .stable }?.version.root
    let others = chosen.filter { $0.name != .stable }
    channels =
      chosen.filter { $0.name == .stable } + others.filter { $0.version.root == root }
      + others.filter { $0.version.root != root }
    self.removed = removed
    self.live = live
  }

  /// The limit that the restore would exceed, or that would refuse the next release to `stable` because of it.
  package var exceededLimit: TagTable.Limit? {
    let before = TagTable(live.versions)
    var table = before
    var newest: (number: UInt64, root: Digest?) = (live.head?.number ?? 0, live.head?.root)
    for channel in channels {
      let position = ChannelPosition(of: channel.name, in: live)
      guard position.current?.root != channel.version.root else { continue }
      if newest.root != channel.version.root { newest = (newest.number + 1, channel.version.root) }
      table = table.removing(position.expendableMarks(forMoveTo: newest.number))
      table = table.moving(channel.name, to: newest.number)
      if let limit = table.exceededLimit { return limit }
    }
    // A keyspace that was dropped gets back all that it had.
    guard !live.versions.isEmpty, before.moving(.stable, to: TagTable.nextVersion).exceededLimit == nil else {
      return nil
    }
    return table.moving(.stable, to: TagTable.nextVersion).exceededLimit
  }
}

extension VersionLog {
  /// Whether this is the keyspace that was backed up. One that was dropped since has numbered its versions from v1 again.
  fileprivate func continues(_ backup: TaggedHistory) -> Bool {
    guard let head, head.number >= backup.head.number.rawValue else { return false }
    return backup.versions.allSatisfy { saved in
      guard let version = versions.first(where: { $0.number == saved.number.rawValue }) else { return true }
      return version.root == saved.root && version.writer == saved.note.writer
        && version.created == saved.note.time / 1000
    }
  }

  /// A version from which the server can publish this content by itself; `nil` also if the newest version has it.
  package func revertTarget(for root: Digest) -> Version? {
    guard head?.root != root else { return nil }
    return versions.first { $0.root == root && $0.standsForItsRoot }
  }
}
