import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// The first use of `FeatureLevel.ledger`. Call these on the leader.
extension Replica {
  /// Without the ledger, a release knows of a withdrawal only from the channel's moves, and only while that version is
  /// retained. The withdrawal enters the ledger at the channel's next move with that level.
  private var mayUseLedger: Bool { parts.mayUse(.ledger, now: start.duration(to: .now)) }

  /// Raises the level before a command that gains from it. In a mixed group or on a full disk, the command goes ahead without it.
  func prepareLedger(for action: VersionCommand.Action, in name: KeyspaceName) async throws {
    guard store.featureLevel < .ledger, mayUseLedger else { return }
    let gains = try await Self.historyReads.run { [self] in try view().gainsFromLedger(action, in: name) }
    if gains { _ = try await propose(.featureLevel(.ledger)) }
  }

  /// - Returns: `false` if the group cannot take the level.
  func amendLedger(of name: KeyspaceName, by amendment: ReleaseLedger) async throws -> Bool {
    try await requireLeadership()
    guard mayUseLedger else { return false }
    try await changeVersions(of: name, .amend(LedgerAmendment(amendment)))
    return true
  }
}
