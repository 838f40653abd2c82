import StreamDiffCore
import Testing
@testable import CoreSupport

private func token(seed: UInt64) throws -> AccessToken {
  var random = SplitMix64(seed: seed)
  func bytes() -> [UInt8] {
    (0..<Int.random(in: 1...60, using: &random)).map { _ in .random(in: 0...255, using: &random) }
  }
  let token = AccessToken(
    servers: ["a.example:7400", "[::1]:1"], certificate: bytes(), key: bytes(),
    authorities: [bytes(), bytes()])
  return try #require(token)
}

private func wrapped(_ text: String, with separator: String) -> String {
  stride(from: 0, to: text.count, by: 37).map { text.dropFirst($0).prefix(37) }.joined(separator: separator)
}

@Suite struct AccessTokenTests {
  @Test(arguments: UInt64(1)...12) func survivesMailChatAndVariables(seed: UInt64) throws {
    let token = try token(seed: seed)
    let line = token.text
    let surrounded = [
      line, "\(line)\r\n", "'\(line)'", "“\(line)”", "```\n\(line)\n```", "\u{feff}\(line)",
      "sd_token1=\(line)",
      "{\"token\":\"\(line.replacing("/", with: "\\/"))\"}", "Here it is: \(line) Regards",
      "\(line)\n> \(line)",
    ]
    let separators = [
      "\n", "\r\n", "\r\n> ", "=\r\n", " ", "\\\n  ", "\\r\\n", "\u{200b}", "\u{a0}", "\u{ad}",
    ]
    for text in surrounded + separators.map({ wrapped(line, with: $0) }) {
      #expect(try AccessToken(in: Array(text.utf8)) == token)
    }
    #expect(try AccessToken(in: [0xff, 0xfe] + line.utf8.flatMap { [$0, 0] }) == token)
  }

  @Test(arguments: UInt64(1)...3) func noticesEveryChangedOrMissingCharacter(seed: UInt64) throws {
    let line = Array(try token(seed: seed).text.utf8)
    for index in "sdtoken1".count..<line.count {
      var changed = line
      changed[index] = line[index] == UInt8(ascii: "B") ? UInt8(ascii: "C") : UInt8(ascii: "B")
      #expect(throws: AccessToken.Fault.self) { try AccessToken(in: changed) }
      #expect(throws: AccessToken.Fault.incomplete) { try AccessToken(in: Array(line[..<index])) }
    }
  }

  @Test func namesWhatIsWrong() throws {
    let line = try token(seed: 1).text
    let cases: [(String, AccessToken.Fault)] = [
      ("", .missing), ("$SDTOKEN", .missing), (line.replacing("sdtoken1", with: "sdtoken2"), .newerFormat),
      (line + "\n" + (try token(seed: 2).text), .several),
      (line + String(repeating: " ", count: 70_000), .tooLarge),
    ]
    for (text, fault) in cases { #expect(throws: fault) { try AccessToken(in: Array(text.utf8)) } }
  }

  @Test func isRecognizedButNeverDescribed() throws {
    let token = try token(seed: 1)
    #expect("\(token)" == "a token for a.example:7400, [::1]:1")
    #expect(AccessToken.appears(in: Array("--token=\(token.text.prefix(72))".utf8)))
    #expect(!AccessToken.appears(in: Array("/run/secrets/sdtoken1.txt".utf8)))
    #expect(AccessToken.begins(Array("\n\"\(token.text)".utf8)))
    #expect(!AccessToken.begins(Array("echo \(token.text)".utf8)))
  }
}

@Suite struct TokenNameTests {
  private let site = KeyspaceName("site")!

  private func names(_ labels: String...) -> [TokenName] {
    var random = SplitMix64(seed: 1)
    return labels.map { TokenName(label: $0, using: &random) }
  }

  private func roles(_ lines: String...) throws -> RolesFile {
    try RolesFile(Array(lines.joined(separator: "\n").utf8))
  }

  @Test func fitsACommonNameAndIsParsedAgain() {
    for name in names("a", "web-1.", "me@example.com", String(repeating: "k", count: 128)) {
      #expect(name.description.count <= 64 && TokenName(name.description) == name)
    }
    for text in [
      "alice", "token-", "token--12345678", "token-a-1234567g", "token-a_12345678", "token-*-12345678",
    ] {
      #expect(TokenName(text) == nil)
    }
  }

  @Test func hasOnlyTheRightsOfItsLine() throws {
    let name = names("web-1")[0]
    #expect(try roles("operator = web-*").rights(of: name.identity) == Rights())
    let purposes = [TokenPurpose.deploying(site), .publishing(site), .operating]
    let granted = try purposes.map { "\(try roles($0.grant(to: name)).rights(of: name.identity))" }
    #expect(granted == ["reader in site", "operator in site", "operator"])
    #expect(try roles("reader = *", name.denial).rights(of: name.identity).isLockedOut)
  }

  @Test func aLabelMeansTheTokensThatAreNotRevoked() throws {
    let all = names("web", "web", "ci")
    #expect(TokenName.matching("web", among: all, roles: RolesFile()) == [all[0], all[1]])
    let roles = try roles(all[0].denial, all[2].denial)
    #expect(TokenName.matching("web", among: all, roles: roles) == [all[1]])
    #expect(TokenName.matching("ci", among: all, roles: roles) == [all[2]])
    #expect(TokenName.matching("\(all[0])", among: all, roles: roles) == [all[0]])
  }
}

@Suite struct ConnectionSettingsTests {
  private func choice(_ profiles: ConnectionSettings.Profile..., hasTLSFlags: Bool = false) throws
    -> ConnectionSettings.Profile?
  {
    var settings = ConnectionSettings()
    settings.profiles = Set(profiles)
    settings.hasTLSFlags = hasTLSFlags
    return try settings.profile()
  }

  @Test func aFlagTakesPrecedenceOverVariables() throws {
    #expect(try choice() == nil)
    #expect(try choice(.remoteFlag, .tokenVariable, hasTLSFlags: true) == .remoteFlag)
    #expect(try choice(.login, .remoteVariable, .tokenVariable) == .login)
  }

  @Test func twoSettingsOfOneRankAreRefused() {
    #expect(throws: ConnectionSettings.Conflict.self) { try choice(.login, .remoteFlag) }
    #expect(throws: ConnectionSettings.Conflict.self) { try choice(.remoteVariable, .tokenVariable) }
    #expect(throws: ConnectionSettings.Conflict.self) { try choice(.tokenFile, hasTLSFlags: true) }
  }
}
