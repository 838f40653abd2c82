/// The ids by which mirrors recognize a group.
package struct MirrorIdentity: Hashable, Sendable {
  /// The group's id. A single server has none, and uses the id of its data directory.
  package var group: GroupID
  /// The ids of the members' directories, so that a single server is still recognized after `member add`.
  package var aliases: [GroupID]

  package init(group: GroupID, aliases: [GroupID] = []) {
    self.group = group
    self.aliases = aliases
  }

  package init(_ directory: DirectoryID) {
    self.init(group: GroupID(high: directory.high, low: directory.low))
  }

  package init(_ members: GroupMembers) {
    self.init(group: members.group, aliases: members.members.map { MirrorIdentity($0.directory).group })
  }

  func matches(_ id: GroupID) -> Bool { id == group || aliases.contains(id) }
}

/// A mirror's source keyspace at one index, as the source describes it to the target.
package struct MirrorOrigin: Hashable, Sendable {
  /// The most mirrors in a row.
  package static let longestChain = 16
  static let recreation = "the source keyspace was dropped and created again"

  package var identity: MirrorIdentity
  /// The groups that the source mirrors in turn, nearest first.
  package var upstream: [GroupID] = []
  package var keyspaceID: UInt32
  package var kind: KeyspaceKind
  package var index: LogIndex
  /// Whether the round compares Merkle trees instead of sending known changes.
  package var compares = false

  package var root: Digest?
  package var epoch: EpochID?
  /// The source's files or entries, if the deletion guard applies. A target that takes a patch runs the guard itself.
  package var guardedCount: Int?
  /// Set until the first round of a call has begun.
  package var past: MirrorPast?
  /// Set if the source keyspace is a target too, or was one.
  package var history: MirrorHistory?
  /// The entries, or the files and links of a directory; `nil` unless the client counts deletions.
  package var count: Int?
  package var isVersioned = false
  /// Whether the source supports deadlines. Set together with `past`.
  package var carriesDeadlines = false
  package var deadlines: DeadlineSummary?
  /// With `count`, if the previous round had deadlines: the deletions since then, without those of keys that were due.
  package var deletedCount: Int?
  /// Set if `root` is that of the version which this channel names.
  package var channel: VersionTag?
  /// Set when the source names its channel.
  package var provenance: ChannelProvenance?
  /// The message of the version that has `root`.
  package var versionMessage: String = ""
  /// The message of the channel's last move.
  package var moveMessage: String = ""

  package init(_ identity: MirrorIdentity, keyspaceID: UInt32, kind: KeyspaceKind, index: LogIndex) {
    self.identity = identity
    self.keyspaceID = keyspaceID
    self.kind = kind
    self.index = index
  }

  /// Whether the first origin of a call has all that a target needs to judge the source.
  /// - Parameter requested: the channel that the mirror follows.
  package func isComplete(for requested: VersionTag?) -> Bool {
    guard root != nil, carriesDeadlines, channel == requested else { return false }
    return channel == nil || provenance != nil
  }

  /// Why a target must not copy this round; `nil` if it may.
  ///
  /// A loop through three or more groups may show only when all of its mirrors run.
  /// - Parameter record: the target's record, if it is attached.
  package func refusal(by target: MirrorIdentity, record: MirrorRecord?) -> String? {
    if target.matches(identity.group) { return "source and target are the same group, which would be a loop" }
    if upstream.contains(where: target.matches) {
      return
        "the source is a mirror of the target, which would be a loop: run `mirror --detach` on the source first"
    }
    if upstream.count >= Self.longestChain { return "a chain has at most \(Self.longestChain) mirrors" }
    return record.flatMap { mismatch(with: $0) }.map(Self.refusal(ofLoss:))
  }

  /// The target's version that its channel is to name; `nil` if the content has to be copied first.
  ///
  /// Among equal versions, those that the channel has named come first, so that machines recognize a rollback.
  /// - Parameter versions: those that the target retains, oldest first.
  package func channelVersion(among versions: [VersionRecord]) -> VersionRecord? {
    guard let channel else { return nil }
    let equal = versions.filter { $0.root == root && !$0.hasUnfinishedPush }
    let previous = equal.first { $0.formerTags.contains(channel) }
    return equal.version(.tag(channel)) ?? previous ?? equal.last
  }

  /// Adds the remedy to the description of a loss.
  package static func refusal(ofLoss loss: String) -> String {
    "\(loss); check the direction and the addresses, or pass --accept-loss to snapshot the target and overwrite it"
  }

  /// Why this is not the source that the record follows.
  /// - Parameter isContinuation: whether the source has shown that its log begins with all that the target has received.
  func mismatch(with record: MirrorRecord, isContinuation: Bool = false) -> String? {
    if !identity.matches(record.source), !isContinuation {
      return
        "the source has another identity: the target mirrors group \(record.source), not \(identity.group)"
    }
    if keyspaceID != record.keyspaceID { return Self.recreation }
    guard index < record.position.index else { return nil }
    return
      "the source is at index \(index.rawValue), lower than the mirrored index \(record.position.index.rawValue), "
      + "as after a restore"
  }
}
