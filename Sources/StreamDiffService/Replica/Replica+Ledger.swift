import StreamDiffCore
import StreamDiffReplica

extension Replica {
  /// Call it on the leader.
  /// - Returns: `false` if the group cannot take `FeatureLevel.ledger` yet, as on a full disk.
  func amendLedger(of name: KeyspaceName, by amendment: ReleaseLedger) async throws -> Bool {
    try await requireLeadership()
    guard parts.mayUse(.ledger, now: now) else { return false }
    try await changeVersions(of: name, .amend(LedgerAmendment(amendment)))
    return true
  }
}
