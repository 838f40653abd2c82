import StreamDiffCore
import Testing
@testable import CoreSupport

struct ExposedCredentialTests {
  private static func pem(_ label: String) -> String {
    "-----BEGIN \(label)-----\r\nAAAA\r\n-----END \(label)-----\r\n"
  }

  private static let files: [(String, String, Bool)] = [
    ("ca.key", pem("PRIVATE KEY"), true), ("old", pem("EC PRIVATE KEY"), true),
    ("locked.pem", pem("ENCRYPTED PRIVATE KEY"), true), ("id_ed25519", pem("OPENSSH PRIVATE KEY"), true),
    ("both.crt", pem("CERTIFICATE") + pem("RSA PRIVATE KEY"), true), ("der.key", "0\u{1}", true),
    ("store.p12", "0\u{1}", true), ("ca.crt", pem("CERTIFICATE"), false),
    ("public.key", pem("PUBLIC KEY"), false), ("empty.key", "", false),
    ("notes", "A key starts with -----BEGIN PRIVATE KEY-----\n", false),
  ]

  @Test("a key is known by its PEM label, or else by its name", arguments: files)
  func recognition(name: String, content: String, isKey: Bool) {
    #expect(PrivateKeyFile.holdsKey(Array(content.utf8), named: Array(name.utf8)) == isKey)
  }

  @Test("in a large directory only the names of keys are examined")
  func candidates() {
    let data: [[UInt8]] = (0..<PrivateKeyFile.maximumNames).map { Array("\($0).json".utf8) }
    let keys: [[UInt8]] = [Array("a.key".utf8), Array("b.pem".utf8)]
    #expect(PrivateKeyFile.candidates(among: data) == data)
    #expect(PrivateKeyFile.candidates(among: data + keys) == keys)
  }

  @Test("the suggested pattern excludes the file, whatever bytes its path has")
  func patternMatches() throws {
    var random = SplitMix64(seed: 96)
    var parts: [[UInt8]] = "*?[]{},\\!-'\" $a\n\u{7f}é\u{301}\u{202e}".unicodeScalars.map { Array($0.utf8) }
    parts += [[0xff], [0xc3], Array("a/a".utf8)]
    for round in 0..<500 {
      var path: [UInt8] = round % 50 == 0 ? Array(String(repeating: "deep/", count: 300).utf8) : []
      for _ in 0..<Int.random(in: 1...8, using: &random) { path += parts.randomElement(using: &random)! }
      let pattern = ExposedCredential(path: path, kind: .own("the TLS key")).pattern
      let exclusions = try Exclusions([pattern])
      #expect(exclusions.contains(path) && !exclusions.contains(path + [UInt8(ascii: "x")]), "\(pattern)")
      #expect(exclusions.matchingNoPath == nil && Braces.doubt(about: pattern) == nil, "\(pattern)")
      #expect(printable(pattern.utf8) == pattern)
    }
  }

  @Test("a refusal names the files, and quotes their patterns for a shell")
  func refusal() {
    let key = ExposedCredential(path: Array("bob's/[a]*.key".utf8), kind: .besideAuthority("ca.crt"))
    let own = ExposedCredential(path: Array("k".utf8), kind: .own("--sign-key"))
    let both = ExposedCredential.refusal(of: [key, own], canBeExcluded: true, isRelease: true)
    #expect(both.hasPrefix("bob's/[a]*.key is a private key beside") && !both.contains("--allow"))
    #expect(both.hasSuffix(#"--exclude '/bob'\''s/\[a\]\*.key' --exclude '/k'"#))
    let single = ExposedCredential.refusal(of: [own], canBeExcluded: false, isRelease: false)
    #expect(single.hasPrefix("k is the file of --sign-key") && single.contains(Danger.credentials.flag))
    #expect(!single.contains("--exclude"))
  }
}
