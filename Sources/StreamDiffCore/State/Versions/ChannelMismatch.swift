/// A snapshot or a backup whose newest version is not what `stable` names. That version may be withdrawn, or a canary.
package struct ChannelMismatch: Hashable, Sendable {
  private let keyspace: KeyspaceName
  private let newest: UInt64
  private let stable: UInt64

  /// - Returns: `nil` if there is no such channel, or it has the newest content.
  package init?(of keyspace: KeyspaceName, _ log: VersionLog) {
    let stable = log.versions.first { $0.tags.contains(VersionTag.stable.description) }
    guard let newest = log.versions.first, let stable, stable.root != newest.root else { return nil }
    (self.keyspace, self.newest, self.stable) = (keyspace, newest.number, stable.number)
  }

  package init?(of keyspace: KeyspaceName, _ history: TaggedHistory?) {
    guard let newest = history?.head, let stable = history?.versions.version(.tag(.stable)),
      stable.root != newest.root
    else { return nil }
    (self.keyspace, self.newest, self.stable) = (keyspace, newest.number.rawValue, stable.number.rawValue)
  }

  /// - Parameters:
  ///   - backup: such as "snapshot 12".
  ///   - remedy: says what gets the channel's version.
  package func warning(about backup: String, remedy: String) -> String {
    "warning: this takes v\(newest), the newest version of \(keyspace) in \(backup), but channel stable names v\(stable) "
      + "there; \(remedy)"
  }
}
