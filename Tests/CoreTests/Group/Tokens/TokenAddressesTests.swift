import StreamDiffCore
import Testing

@Suite("Tokens that name no remaining member")
struct TokenAddressesTests {
  private static func name(_ label: String) -> TokenName { TokenName("token-\(label)-5f0c29ab")! }

  private static func grant(_ label: String, issued: UInt64 = 10, expires: UInt64 = 1000) -> TokenRecord {
    let rule = TokenRule(granting: name(label), for: .operating)
    return TokenRecord(rule, dates: TokenRecord.Dates(issued: issued, expires: expires)) { _ in [1] }
  }

  /// Members 1 and 2 leave, and member 3 remains.
  private static func stranded(
    _ records: [TokenRecord], _ addresses: TokenAddresses = TokenAddresses(), announced: [String] = []
  ) -> [String] {
    addresses.stranded(
      among: records, leaving: GroupFixture.peers(1, 2), remaining: GroupFixture.peers(3),
      announced: announced,
      now: 100
    ).map(\.label)
  }

  @Test("a token is stranded if it names a member that leaves, and no address that remains")
  func recordedAddresses() {
    let named = [
      "east": "HOST-1:7400,host-2:7400", "both": "host-1:7400,host-3:7400", "balancer": "balancer:7400",
      "mixed": "host-2:7400,balancer:7400",
    ]
    var addresses = TokenAddresses()
    for (label, servers) in named {
      addresses.insert(key: Array("servers/\(Self.name(label))".utf8), value: Array(servers.utf8))
    }
    let grants = named.keys.map { Self.grant($0) }
    #expect(Self.stranded(grants, addresses) == ["east", "mixed"])
    #expect(Self.stranded(grants, addresses, announced: ["balancer:7400"]) == ["east"])
  }

  @Test("a token without an entry names the first host, and the members that were invited before it")
  func defaultAddresses() throws {
    var ledger = try TokenLedger(roles: [], records: [])
    let key = try #require(TokenName(key: "member-3-5f0c29ab"))
    ledger.list(key, dates: TokenRecord.Dates(issued: 20, expires: 1000)) { _ in [1] }
    let grants = [Self.grant("early", issued: 20), Self.grant("late", issued: 21)]
    #expect(Self.stranded(ledger.records + grants) == ["early"])
  }

  @Test("revoked and expired tokens do not count")
  func invalidTokens() {
    let revocation = TokenRecord(TokenRule(revoking: Self.name("revoked"))) { _ in [1] }
    let grants = [Self.grant("valid"), Self.grant("revoked"), Self.grant("expired", expires: 99)]
    #expect(Self.stranded(grants + [revocation]) == ["valid"])
  }
}
