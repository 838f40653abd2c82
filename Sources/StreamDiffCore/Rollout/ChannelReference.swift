/// A keyspace and one of its tags, which users write as `NAME[:CHANNEL]`.
package struct ChannelReference: Hashable, Sendable, CustomStringConvertible {
  package struct Fault: Error, Hashable, Sendable, CustomStringConvertible {
    package let description: String
  }

  private static let defaultChannel = "stable"

  package let keyspace: KeyspaceName
  package var channel: VersionTag

  package init(_ text: String) throws(Fault) {
    let parts = text.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
    // "." and ".." are valid names of keyspaces, but here they are paths in the wrong position.
    guard !["", ".", ".."].contains(parts[0]), let keyspace = KeyspaceName(parts[0]) else {
      throw Fault(description: "NAME is 1 to 128 of A-Z a-z 0-9 . _ -, and not a path")
    }
    let name = parts.count > 1 ? parts[1] : Self.defaultChannel
    guard let channel = VersionTag(name) else { throw Fault(description: VersionTag.fault(of: name)) }
    self.keyspace = keyspace
    self.channel = channel
  }

  package var description: String {
    channel.description == Self.defaultChannel ? "\(keyspace)" : "\(keyspace):\(channel)"
  }
}

/// Where a channel stands at one moment.
package struct ChannelPosition: Sendable {
  /// `nil` if the channel does not exist.
  package let version: UInt64?
  /// The version of the channel if the keyspace has a newer one, as after a rollback.
  package let olderVersion: UInt64?
  private let versions: [VersionLog.Version]
  private let keep: Int
  private let moves: [VersionLog.Move]

  /// - Parameter log: the history with the moves of `channel`; `nil` if the keyspace has none.
  package init(of channel: VersionTag, in log: VersionLog?) {
    version = log?.versions.first { $0.tags.contains(channel.description) }?.number
    olderVersion = version == log?.head?.number ? nil : version
    versions = log?.versions ?? []
    keep = log?.keep ?? 0
    moves = log?.moves ?? []
  }

  /// The numbers of the versions that the server retains.
  package var retained: Set<UInt64> { Set(versions.map(\.number)) }

  /// Whether a version has no tag, and has used up half of the publications for which the server retains it.
  package func forgetsSoon(_ number: UInt64) -> Bool {
    guard let newer = versions.firstIndex(where: { $0.number == number }) else { return false }
    return versions[newer].tags.isEmpty && 2 * newer >= keep
  }

  /// Also true if the channel has moved away and back.
  package func hasMoved(since earlier: ChannelPosition) -> Bool {
    version != earlier.version || moves != earlier.moves
  }

  /// Whether the last move was a rollback or led to an older version. A rollback would then deploy the withdrawn version again.
  package var isRolledBack: Bool { moves.first.map { $0.isRollback || $0.to < $0.from ?? 0 } ?? false }

  /// Lets a move succeed only while the channel names this version.
  package var condition: TagChange.Condition { version.map { .version(VersionNumber($0)) } ?? .absent }
}

extension RolloutStatus {
  /// The channels that machines follow, unless `channel` is among them. Its name may then be mistyped.
  package func followedChannels(insteadOf channel: VersionTag) -> [String] {
    let followed = Set(groups.map(\.position.channel)).subtracting([""])
    return followed.contains(channel.description) ? [] : Array(followed.sorted().prefix(ChannelHints.listed))
  }

  /// The version on which most machines of a channel have stayed because the channel's own version has failed.
  /// - Parameter retained: the server's versions. After a restore, machines may run one that it has lost.
  /// - Returns: `nil` if no machine has stayed behind for that reason, or if more machines run the channel's version.
  package func fallbackVersion(on channel: VersionTag, among retained: Set<UInt64>) -> UInt64? {
    let own = groups.filter { $0.position.channel == channel.description && !$0.position.isOtherContent }
    let current = own.reduce(0) { $0 + $1.counts[.current] }
    let stayed = own.filter {
      retained.contains($0.position.version) && $0.position.version != $0.position.target
        && $0.counts[.failed] > current
    }
    return stayed.max { $0.counts[.failed] < $1.counts[.failed] }?.position.version
  }
}
