import StreamDiffCore

/// Stands in for the CA's signature.
func tokenSignature(_ message: [UInt8]) -> [UInt8] { SHA256.digest(message + [7]).bytes }
func hasTokenSignature(_ record: TokenRecord) -> Bool {
  record.signature == tokenSignature(record.signedBytes)
}

/// A setup directory in memory. It calls a `TokenLedger` as `invite` does.
struct TokenSetup {
  var id: UInt64 = 0xabc
  var text = ""
  var records: [TokenRecord] = []
  var issued: Set<TokenName> = []

  static func name(_ number: Int) -> TokenName { TokenName("token-web-\(10_000_000 + number)")! }

  /// - Parameter group: `nil` without a quorum.
  /// - Returns: the records to replicate.
  @discardableResult
  mutating func invite(_ granted: Int? = nil, revoking revoked: Int? = nil, in group: [TokenRecord]?) throws
    -> [TokenRecord]
  {
    var ledger = try TokenLedger(roles: Array(text.utf8), records: records)
    if let group { ledger.merge(group, isAuthentic: hasTokenSignature) { issued.contains($0) } }
    if let revoked { ledger.revoke(Self.name(revoked)) }
    ledger.signRevocations(by: tokenSignature)
    if let granted {
      issued.insert(Self.name(granted))
      ledger.grant(Self.name(granted), for: .operating)
    }
    ledger.signGrants(
      newSetup: id, dates: { issued.contains($0) ? .init(issued: 1, expires: 2) : nil }, by: tokenSignature)
    text = String(decoding: ledger.text, as: UTF8.self)
    records = TokenRecord.all(inFile: TokenRecord.file(of: ledger.records)).records
    return group.map { ledger.records(missingFrom: $0) } ?? []
  }

  mutating func removeLines(of number: Int) {
    text = text.split(separator: "\n").filter { !$0.hasSuffix("\(Self.name(number))") }.joined(
      separator: "\n")
  }

  /// The tokens that a member with this `roles.conf` admits.
  func admitted(by group: [TokenRecord] = [], saved: [TokenRecord] = [], isReplayed: Bool = true) throws
    -> [Int]
  {
    let file = try RolesFile(Array(text.utf8))
    var member = MemberTokens(saved: saved)
    _ = member.update(from: group, isReplayed: isReplayed, stamp: file.stamp, isAuthentic: hasTokenSignature)
    let roles = file.applying(member.records)
    return (0..<40).filter { roles.rights(of: Self.name($0).identity).allows(Permission(.operator)) }
  }
}
