/// What a setup directory knows about its tokens: `roles.conf`, and the records that it has signed or taken from the group.
/// It decides what `invite` writes and replicates, and performs no I/O.
///
/// A grant gets its serial only after `merge`. A restored copy of the directory would otherwise use a serial again, and so hide
/// the group's grant of that number.
package struct TokenLedger: Sendable {
  package private(set) var records: [TokenRecord]
  private var file: RolesFile
  private var stamp: RolesStamp?
  private let original: [UInt8]
  private var addedRules: [TokenRule] = []
  /// Whether every serial in use is known.
  private var isCurrent: Bool

  package init(roles text: [UInt8], records: [TokenRecord]) throws(RolesFile.Problem) {
    file = try RolesFile(text)
    original = text
    stamp = file.stamp
    self.records = records
    isCurrent = stamp == nil && records.isEmpty && file.tokenRules.isEmpty
  }

  /// The file's rules, and the revocations whose lines were removed.
  package var roles: RolesFile { file.applying(records.filter(\.rule.isRevocation)) }

  /// The new content of `roles.conf`. All other lines keep their bytes.
  package var text: [UInt8] {
    let lineFeed = UInt8(ascii: "\n")
    var bytes = original
    if let stamp, stamp != file.stamp {
      let body = original.withoutByteOrderMark
      let lines = body.split(separator: lineFeed, omittingEmptySubsequences: false)
      let others = zip(1..., lines).filter { !file.stampLines.contains($0.0) }.map(\.1)
      bytes = Array(original[..<body.startIndex]) + Array("\(stamp)\n".utf8)
      bytes += others.joined(separator: [lineFeed])
    }
    if !addedRules.isEmpty, let last = bytes.last, last != lineFeed { bytes.append(lineFeed) }
    for rule in addedRules { bytes += "\(rule)\n".utf8 }
    return bytes
  }

  // MARK: The group's records

  /// Adds the lines that a member with this file would take from the group.
  /// - Parameters:
  ///   - group: all of its records, not verified.
  ///   - isIssued: whether the directory has a token's certificate.
  package mutating func merge(
    _ group: [TokenRecord], isAuthentic: (TokenRecord) -> Bool, isIssued: (TokenName) -> Bool
  ) {
    isCurrent = true
    var known = Set(records)
    let verified = group.filter { known.contains($0) || isAuthentic($0) }
    let grants = verified.filter(\.rule.isGrant).sorted { $0.serial < $1.serial }
    let ownGrants = records.filter(\.rule.isGrant)
    var setup = stamp?.setup ?? ownGrants.last?.setup
    var wanted: [TokenRecord] = []
    if let stamp {
      // Another copy of the directory may have used a serial at the same time.
      let used = Set(ownGrants.map(\.serial))
      let names = Set(ownGrants.map(\.rule.name))
      wanted = grants.filter {
        stamp.precedes($0) || used.contains($0.serial) && !names.contains($0.rule.name)
      }
    } else if setup == nil {
      // A copy from before the first stamp recognizes its setup by a token that it still grants.
      setup = grants.first { file.contains($0.rule) && isIssued($0.rule.name) }?.setup
      wanted = grants.filter { !isIssued($0.rule.name) }
    }
    for grant in wanted where grant.setup == setup { add(grant.rule) }
    for grant in grants where grant.setup == setup && known.insert(grant).inserted { records.append(grant) }
    for revocation in verified where revocation.rule.isRevocation && known.insert(revocation).inserted {
      records.append(revocation)
      add(revocation.rule)
    }
    for listing in verified where listing.rule.isListing && known.insert(listing).inserted {
      records.append(listing)
    }
    // The file may be copied without the records, so a revoked token must not have its grant there alone.
    let granted = Set(file.tokenRules.map(\.name))
    for record in records where record.rule.isRevocation && granted.contains(record.rule.name) {
      add(record.rule)
    }
    if let setup { advanceStamp(of: setup) }
  }

  /// The records that the group lacks. A grant whose line was removed is not replicated again.
  package func records(missingFrom group: [TokenRecord]) -> [TokenRecord] {
    let present = Set(records).intersection(group)
    let rules = Set(present.map(\.rule))
    return records.filter { !rules.contains($0.rule) && (!$0.rule.isGrant || file.contains($0.rule)) }
  }

  // MARK: Changes

  /// Adds the line of a new token. `signGrants` makes its record.
  package mutating func grant(_ name: TokenName, for purpose: TokenPurpose) {
    add(TokenRule(granting: name, for: purpose))
    stamp?.addPending(name)
  }

  /// Adds the token's `deny` line. `signRevocations` makes its record.
  package mutating func revoke(_ name: TokenName) { add(TokenRule(revoking: name)) }

  /// Makes the record of a member's key, unless it has one.
  package mutating func list(_ key: TokenName, dates: TokenRecord.Dates, by sign: ([UInt8]) -> [UInt8]) {
    let rule = TokenRule(listing: key)
    guard !records.contains(where: { $0.rule == rule }) else { return }
    records.append(TokenRecord(rule, dates: dates, signedBy: sign))
  }

  /// Makes a record for each `deny` line of a token or a key. A stored file may revoke with nothing but that line.
  ///
  /// Only a line of the form `deny = CN=NAME` counts. An operator can therefore suspend a token on one member, and
  /// admit it again later, with a line that leaves out `CN=`.
  package mutating func signRevocations(by sign: ([UInt8]) -> [UInt8]) {
    let signed = Set(records.map(\.rule))
    for rule in file.tokenRules where rule.isRevocation && !signed.contains(rule) {
      records.append(TokenRecord(rule, signedBy: sign))
    }
  }

  /// Makes a record for each granted token that has none, unless the next serial is unknown.
  /// - Parameters:
  ///   - newSetup: a random id, for a directory that has none.
  ///   - dates: `nil` for a token that this directory has not issued.
  package mutating func signGrants(
    newSetup: UInt64, dates: (TokenName) -> TokenRecord.Dates?, by sign: ([UInt8]) -> [UInt8]
  ) {
    guard isCurrent else { return }
    let setup = stamp?.setup ?? newSetup
    var serial = stamp?.serial ?? 0
    var signed = Set(records.filter { $0.setup == setup }.map(\.rule.name))
    for rule in file.tokenRules where !rule.isRevocation && signed.insert(rule.name).inserted {
      guard let dates = dates(rule.name) else { continue }
      serial += 1
      records.append(TokenRecord(rule, setup: setup, serial: serial, dates: dates, signedBy: sign))
    }
    stamp = RolesStamp(setup: setup, serial: serial)
  }

  private mutating func add(_ rule: TokenRule) {
    guard !file.contains(rule) else { return }
    file.add(rule)
    addedRules.append(rule)
  }

  private mutating func advanceStamp(of setup: UInt64) {
    let highest = records.filter { $0.setup == setup }.map(\.serial).max() ?? 0
    var next = stamp ?? RolesStamp(setup: setup, serial: 0)
    next.serial = max(next.serial, highest)
    stamp = next
  }
}
