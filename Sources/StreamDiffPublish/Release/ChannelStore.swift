package import StreamDiffCore

/// Keeps the versions and channels of one keyspace for a release: a server, or a repository.
package protocol ChannelStore: Sendable {
  var keyspace: KeyspaceName { get }
  /// Takes the release's push.
  var pushClient: any PushClient { get }

  /// Finds this client's credentials in the files of a source.
  func secretSearch() -> SecretSearch?
  /// - Parameter mayBeNew: whether a keyspace that is missing or has no versions counts as empty.
  func positions(of channels: [VersionTag], mayBeNew: Bool) async throws -> [ChannelPosition]
  /// Runs the deletion guard on two retained versions.
  func comparison(from old: VersionLog.Version, to new: VersionLog.Version) async throws -> VersionComparison
  /// Merges a ledger into that of the keyspace, if the store keeps one. An empty one costs no request.
  func amend(by ledger: ReleaseLedger) async throws
  /// Moves a channel, unless it has moved since `positions` last read it.
  /// - Returns: the new position, and after a rollback why the store cannot read all of that version.
  func perform(_ move: ReleaseMachine.Move, message: String) async throws -> (
    position: ChannelPosition, damage: String?
  )
}
