import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// The first use of `FeatureLevel.ledger`. Call these on the leader.
extension Replica {
  /// Raises the level before a command that gains from it. In a mixed group, the command goes ahead without it.
  func prepareLedger(for action: VersionCommand.Action, in name: KeyspaceName) async throws {
    guard store.featureLevel < .ledger, parts.mayUse(.ledger) else { return }
    let gains = try await Self.historyReads.run { [self] in try view().gainsFromLedger(action, in: name) }
    guard gains else { return }
    do { _ = try await propose(.featureLevel(.ledger)) } catch let error as ReplicaError
      where error.code == .readOnly
    {
      // The command itself may still fit on the disks.
    }
  }

  /// - Returns: `false` if a member does not support the ledger.
  func amendLedger(of name: KeyspaceName, by amendment: ReleaseLedger) async throws -> Bool {
    try await requireLeadership()
    guard parts.mayUse(.ledger) else { return false }
    try await changeVersions(of: name, .amend(LedgerAmendment(amendment)))
    return true
  }
}
