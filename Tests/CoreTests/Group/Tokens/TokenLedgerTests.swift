import StreamDiffCore
import Testing

/// Token 0 is from `init`, and `copy` from right after it. Tokens 1 and 2 came later.
final class TokenLedgerTests {
  private var setup = TokenSetup()
  private var copy = TokenSetup()
  private var group: [TokenRecord] = []

  init() throws {
    try setup.invite(0, in: nil)
    copy = setup
    for number in 1...2 { group += try setup.invite(number, in: group) }
  }

  @Test func aMemberWithAnOldFileTakesGrantsAndRevocations() throws {
    group += try setup.invite(revoking: 0, in: group)
    #expect(try copy.admitted(by: group) == [1, 2])
    #expect(try setup.admitted() == [1, 2])
    #expect(try copy.invite(in: group).isEmpty)
    #expect(try copy.admitted() == [1, 2])
  }

  @Test func aRevocationByTheFormerReleaseIsReplicatedWithTheNextGrant() throws {
    setup.text += "\(TokenSetup.name(1).denial)\ndeny = \(TokenSetup.name(2))\n"
    group += try setup.invite(3, in: group)
    #expect(try copy.admitted(by: group) == [0, 2, 3])
  }

  @Test func aRemovedLineStaysRemoved() throws {
    setup.removeLines(of: 2)
    #expect(try setup.admitted(by: group) == [0, 1])
    group += try setup.invite(3, in: group)
    #expect(try setup.admitted(by: group) == [0, 1, 3])
    #expect(try copy.admitted(by: setup.invite(in: [])) == [0, 1, 3])
  }

  @Test(arguments: [true, false]) func anEmptiedFileGetsNoGrantBack(hasQuorum: Bool) throws {
    copy.text = ""
    #expect(try copy.admitted(by: group) == [])
    group += try copy.invite(3, in: hasQuorum ? group : nil)
    group += try copy.invite(in: group)
    #expect(try copy.admitted(by: group) == [3])
    #expect(try setup.admitted(by: group) == [0, 1, 2, 3])
  }

  @Test func aDenyLineWinsOverAReplicatedGrant() throws {
    copy.text += "deny = *-10000001\n"
    #expect(try copy.admitted(by: group) == [0, 2])
  }

  @Test func aRestoredCopyWithoutAQuorumHidesNoGrant() throws {
    try copy.invite(3, in: nil)
    #expect(try copy.admitted(by: group) == [0, 1, 2, 3])
    var member = copy
    member.removeLines(of: 3)
    group += try copy.invite(in: group)
    #expect(try setup.admitted(by: group) == [0, 1, 2, 3])
    #expect(try member.admitted(by: group) == [0, 1, 2])
  }

  @Test func twoCopiesThatUseOneSerialAgreeAfterTheirNextCommands() throws {
    let racing = try setup.invite(3, in: group) + copy.invite(4, in: group)
    #expect(racing.map(\.serial) == [4, 4])
    try setup.invite(in: group + racing)
    try copy.invite(in: group + racing)
    #expect(try [setup.admitted(), copy.admitted()] == [[0, 1, 2, 3, 4], [0, 1, 2, 3, 4]])
  }

  @Test func aCopyFromBeforeTheFirstStampFindsItsSetup() throws {
    var old = TokenSetup(text: "\u{feff}operator = CN=\(TokenSetup.name(5))\r\n\(TokenSetup.name(6).denial)")
    old.issued = [TokenSetup.name(5), TokenSetup.name(6)]
    var upgraded = old
    upgraded.id = 0xdef
    let own = try upgraded.invite(7, in: group)
    #expect(own.map(\.rule.isRevocation) == [true, false, false])
    try old.invite(in: group + own)
    #expect(try old.admitted() == [5, 7])
  }

  @Test func forgedAndForeignRecordsGrantNothing() throws {
    let rule = TokenRule(granting: TokenSetup.name(9), for: .operating)
    group.append(TokenRecord(rule, setup: setup.id, serial: 99) { _ in self.group[0].signature })
    group.append(TokenRecord(rule, setup: setup.id + 1, serial: 99, signedBy: tokenSignature))
    group.append(TokenRecord(TokenRule(revoking: TokenSetup.name(1))) { _ in [] })
    #expect(try copy.admitted(by: group) == [0, 1, 2])
    #expect(try copy.invite(3, in: group).map(\.serial) == [4])
    #expect(try copy.admitted() == [0, 1, 2, 3])
  }

  @Test func theSignatureCoversEveryByte() {
    for index in group[1].bytes.indices {
      var bytes = group[1].bytes
      bytes[index] ^= 1
      #expect(TokenRecord(decoding: bytes).map(hasTokenSignature) != true)
    }
  }

  @Test func aMemberKeepsRevocationsButNotDeletedGrants() throws {
    let revocations = try setup.invite(revoking: 1, in: group)
    let saved = group + revocations
    #expect(try copy.admitted(by: group, saved: saved) == [0, 2])
    #expect(try copy.admitted(by: [], saved: saved) == [0])
    #expect(try copy.admitted(by: [], saved: saved, isReplayed: false) == [0, 2])
    var member = MemberTokens(saved: saved)
    let lost = member.update(from: group, isReplayed: true, stamp: nil, isAuthentic: hasTokenSignature)
    #expect(lost == revocations)
  }

  @Test func theDigestDependsOnlyOnTheTokensInEffect() throws {
    func digest(_ text: String) throws -> UInt64 {
      try RolesFile(Array(text.utf8)).applying(group).tokenDigest
    }
    #expect(try digest(copy.text + "reader = bob") == digest(setup.text))
    #expect(try digest(copy.text + "deny = *2") != digest(setup.text))
    #expect(try digest("") != digest(setup.text))
  }

  @Test(
    "after outages, drops and lost setups, one command makes all members agree",
    arguments: 0..<20 as Range<UInt64>)
  func histories(seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    var valid = [0, 1, 2]
    var copies = [copy]
    for number in 3..<25 {
      let reached = Bool.random(using: &random) ? group : nil
      switch Int.random(in: 0..<6, using: &random) {
      case 0: group += try setup.invite(revoking: valid.popLast(), in: reached)
      case 1: copies.append(setup)
      case 2: group = []
      case 3:
        group += try setup.invite(in: group)
        setup = copies.randomElement(using: &random)!
        group += try setup.invite(in: group)
      default:
        group += try setup.invite(number, in: reached)
        valid.append(number)
      }
    }
    group += try setup.invite(in: group)
    #expect(try setup.admitted() == valid)
    for member in copies { #expect(try member.admitted(by: group) == valid) }
  }

  @Test func aRuleForAllNamesLeavesInviteItsRole() throws {
    let roles = try RolesFile(Array("reader = *".utf8))
    let names = [CallerIdentity.Name(.common, TokenName.issuer.utf8)]
    #expect(roles.rights(of: CallerIdentity(names: names, role: .operator)) == Rights([.operator]))
    #expect(roles.rights(of: CallerIdentity(names: names, role: nil)) == Rights([.reader]))
  }

  @Test func onlyAnUnrestrictedOperatorChangesTheReservedKeyspace() throws {
    let writing = Permission(.writer, in: .keyspace(.reserved))
    let limited = try RolesFile(Array("operator \(KeyspaceName.reserved) = *".utf8))
    #expect(!limited.rights(of: TokenSetup.name(0).identity).allows(writing))
    #expect(!Rights([.writer, .node]).allows(writing) && Rights([.operator]).allows(writing))
  }
}
