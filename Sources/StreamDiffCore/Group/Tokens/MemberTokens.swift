/// The replicated grants and revocations that one member obeys. It performs no I/O.
///
/// Grants follow the replicated state. A revocation stays, whatever happens to that state.
package struct MemberTokens: Sendable {
  private var revocations: [TokenRecord]
  private var grants: [TokenRecord]

  /// - Parameter saved: the `records` of the member's previous process.
  package init(saved: [TokenRecord]) {
    revocations = saved.filter(\.rule.isRevocation)
    grants = saved.filter { !$0.rule.isRevocation }
  }

  package var records: [TokenRecord] { revocations + grants }

  /// - Parameters:
  ///   - stored: the records in the member's state, not verified.
  ///   - isReplayed: whether that state has the member's whole log. Until then the saved grants stay, so that a restart
  ///     locks out no machine.
  ///   - stamp: from the member's `roles.conf`.
  /// - Returns: the revocations that the state has lost.
  package mutating func update(
    from stored: [TokenRecord], isReplayed: Bool, stamp: RolesStamp?, isAuthentic: (TokenRecord) -> Bool
  ) -> [TokenRecord] {
    let known = Set(revocations)
    let valid = stored.filter { $0.rule.isRevocation && (known.contains($0) || isAuthentic($0)) }
    var revoked = Set(revocations.map(\.rule))
    revocations += valid.filter { revoked.insert($0.rule).inserted }

    let candidates = isReplayed ? stored : grants + stored
    var granted: Set<TokenRule> = []
    grants = candidates.filter { record in
      guard record.rule.isGrant, stamp?.precedes(record) == true else { return false }
      return isAuthentic(record) && granted.insert(record.rule).inserted
    }

    guard isReplayed else { return [] }
    let present = Set(valid.map(\.rule))
    return revocations.filter { !present.contains($0.rule) && isAuthentic($0) }
  }
}

extension RolesFile {
  /// These rules with the replicated revocations, and with the replicated grants that are newer than the file.
  /// - Parameter records: verified ones.
  package func applying(_ records: [TokenRecord]) -> RolesFile {
    var roles = self
    for record in records where record.rule.isRevocation || stamp?.precedes(record) == true {
      if !roles.contains(record.rule) { roles.add(record.rule) }
    }
    return roles
  }

  /// The ids that no invitation can use, because `member-N-*` is revoked.
  package var retiredNodes: Set<NodeID> { Set(tokenRules.filter(\.name.isPattern).compactMap(\.name.node)) }

  /// Equal on members that grant and revoke the same tokens. It has 48 bits, so that a metric holds it exactly.
  /// It leaves out members' keys. Members compare it during an upgrade, so its definition must not change.
  package var tokenDigest: UInt64 {
    var digest: UInt64 = 0
    for rule in tokenRules where rule.name.node == nil {
      guard rule.isRevocation || !rights(of: rule.name.identity).isLockedOut else { continue }
      digest ^= SHA256.digest(Array(rule.description.utf8)).shortened
    }
    return digest >> 16
  }
}
