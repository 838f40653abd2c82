import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffPublish

@Suite struct SecretFileTests {
  private static let digits = Base64.encode([UInt8](100..<148))
  private static let key = pem("OPENSSH PRIVATE KEY", digits)

  private static func pem(_ label: String, _ body: String) -> String {
    "-----BEGIN \(label)-----\n\(body)\n-----END \(label)-----\n"
  }

  private static let files: [(String, String, Bool)] = [
    (".env", "A=1", true), ("app/.env.local", "A=1", true), (".env", "", false),
    (".env.example", "A=", false),
    (".env.local.sample", "A=", false), (".environment", "A=1", false), ("sky.env", "texture\0=", false),
    ("prod.env", "A=1", true), ("vault.env", "A=1", true), (".env-prod", "A=1", true),
    ("example.env", "A=", false),
    (".env-sample", "A=", false), (".env.schema-registry", "A=1", true), ("schema-registry.env", "A=1", true),
    (".env.hashicorp-vault", "A=1", true), ("webpack.env.js", "a=1", false), (".env.vault", "A=1", false),
    (".env.encrypted", "eyJpdiI6==", false), (".env.staging.encrypted", "eyJpdiI6==", false),
    (".envrc", "export A=1", true), (".envrc.local", "A=1", true), (".envrc", "use flake", false),
    ("config/master.key", "0f", true), ("shop/config/credentials/production.key", "0f", true),
    ("config/credentials/production.yml.enc", "0f", false), ("config/secrets.yml.key", "0f", true),
    ("config/secrets/prod/prod.decrypt.private.php", "<?php", true),
    ("config/secrets/prod/prod.encrypt.public.php", "<?php", false),
    ("config/secrets/dev/dev.decrypt.private.php", "<?php", false),
    (".netrc", "machine a", true), ("a/.git-credentials", "https://", true),
    (".aws/credentials", "[a]", true),
    ("docs/credentials", "how to get them", false), ("my.aws/credentials", "[a]", false),
    (".npmrc", "//a/:_authToken=abc", true), (".npmrc", "_auth = \"abc\"\r\n", true),
    (".npmrc", "//a/:_authToken=${TOKEN}", false), (".npmrc", "; _authToken=abc", false),
    (".npmrc", "always-auth=true\n_authToken=\n", false), (".pypirc", "[pypi]\npassword: abc", true),
    (".docker/config.json", #"{"auths":{"a":{"auth":"YTpi"}}}"#, true),
    (".docker/config.json", #"{"auths":{"a":{"auth":""}}}"#, false), ("config.json", #"{"auth":"a"}"#, false),
    ("id_ed25519", key, true), ("notes.txt", key, true), ("both.pem", "subject=a\n" + key, true),
    ("test.py", "KEY = '''\n" + key, true), ("id_rsa.pub", "ssh-rsa AAAA", false),
    ("talk.key", "slides", false),
    ("b.json", #"{"type": "service_account", "private_key": ""}"#, false),
  ]

  @Test("a secret is known by its name or its content, and a template is none", arguments: files)
  func recognition(path: String, content: String, isSecret: Bool) {
    let (path, content) = (Array(path.utf8), Array(content.utf8))
    let isNamed = SecretFile.sign(of: path, size: UInt64(content.count)) == .name
    #expect((isNamed || SecretFile.holdsSecret(content, at: path)) == isSecret)
  }

  private static func holdsKey(_ text: String) -> Bool {
    Array(text.utf8).withUnsafeBytes(SecretContent.holdsKey)
  }

  @Test(
    "a key is found at any offset, however its lines end",
    arguments: ["PRIVATE KEY", "RSA PRIVATE KEY", "ENCRYPTED PRIVATE KEY", "PGP PRIVATE KEY BLOCK"],
    ["\n", "\r\n", "\\n", "\n    ", "\\n\" +\n  \"", " ", ""])
  func keys(label: String, lineEnd: String) {
    var random = SplitMix64(seed: 182)
    for _ in 0..<20 {
      let digits = Base64.encode((0..<48).map { _ in UInt8.random(in: 0...255, using: &random) })
      let key = Self.pem(label, digits).replacing("\n", with: lineEnd).replacing("/", with: "\\/")
      let preamble = String(repeating: "V", count: Int.random(in: 0...3000, using: &random))
      #expect(Self.holdsKey(preamble + key), "\(key)")
    }
  }

  private static let lookalikes: [String] = [
    "", " PRIVATE KEY", "-----BEGIN PRIVATE KEY-----", pem("CERTIFICATE", digits), pem("PUBLIC KEY", digits),
    pem("PRIVATE KEY", String(repeating: "X", count: 64)), pem("PRIVATE KEY", digits + "\n..."),
    pem("PRIVATE KEY", "<your key>") + digits,
    "HEAD = '-----BEGIN PRIVATE KEY-----'\nDIGITS = '\(digits)'\n"
      + String(repeating: "import os\n", count: 20),
  ]

  @Test("a label without a key behind it is no key", arguments: lookalikes)
  func labels(text: String) { #expect(!Self.holdsKey(text)) }

  @Test("a token is found in any text, and a placeholder is none")
  func tokens() {
    let texts = [
      "url = 'a'\ntoken = 'sdtoken1\(Self.digits)'": true, "/run/secrets/sdtoken1.txt": false,
      "sdtoken1": false,
      "sdtoken1" + String(repeating: "x", count: 99): false,
    ]
    for (text, isToken) in texts {
      #expect(Array(text.utf8).withUnsafeBytes(SecretContent.holdsToken) == isToken, "\(text)")
    }
  }

  private static func patterns(_ lines: String) throws -> [String] {
    try ExcludeFile.patterns(in: Array(lines.utf8))
  }

  @Test(
    "only an exception that names a file accepts it",
    arguments: [
      ("!/www/.env", true), ("!www/.env", true), ("!.env", true), ("!*/.env", true), ("!/.env", false),
      ("!/www", false), ("!www/", false), ("!www/**", false), ("!.*", false), ("www/.env", false),
    ])
  func exceptions(line: String, accepts: Bool) throws {
    let exceptions = IgnoreExceptions(among: try Self.patterns(line))
    #expect(exceptions.unnamed(among: [Array("www/.env".utf8)]).isEmpty == accepts)
  }

  @Test("the line for a path can be pasted, whatever bytes the path has")
  func lines() throws {
    var random = SplitMix64(seed: 165)
    let parts = "*?[]{},\\!#;-+'\" a\n\r\t\u{a0}é\u{202e}".unicodeScalars.map { Array($0.utf8) } + [[0xff]]
    for _ in 0..<500 {
      let path = (0..<Int.random(in: 1...6, using: &random)).flatMap { _ in
        parts.randomElement(using: &random)!
      }
      let line = ExposedCredential.pattern(for: path)
      #expect(try Exclusions(Self.patterns(line)).contains(path), "\(line)")
      #expect(
        IgnoreExceptions(among: try Self.patterns("!" + line)).unnamed(among: [path]).isEmpty, "\(line)")
    }
  }

  @Test(
    "a file stays back until a new exception, or one that names it, lets it through",
    arguments: [
      ("", true), ("!/www", true), ("!/www\n!/www/private/", false), ("!*.csv", false), ("!a.csv", false),
    ])
  func keptBack(lines: String, staysBack: Bool) throws {
    let former = PatternRecord(ignored: try Self.patterns("/*\n!/www\n/www/private/"))
    let paths = ["www/page", "www/private/a.csv"].map { Array($0.utf8) }
    let patterns = try Self.patterns(lines)
    let found = IgnoreExceptions(among: patterns).keptBack(by: former, in: PatternRecord(ignored: patterns)) {
      paths
    }
    #expect(found.paths == (staysBack ? [paths[1]] : []))
  }

  @Test("a file stays back only if the file or the flag of its pattern is gone")
  func lostPatterns() {
    let (ignored, lists, flags) = (["*.db", "*.log"], [["*.csv"], ["*.bak"]], ["keys/", ".*"])
    let former = PatternRecord(ignored: ignored, lists: lists, flags: flags)
    let paths = ["a.db", "a.log", "a.csv", "a.bak", "keys/a", ".a"]
    func keptBack(_ ignored: [String], _ lists: [[String]], _ flags: [String]) -> [String] {
      let present = PatternRecord(ignored: ignored, lists: lists, flags: flags)
      return IgnoreExceptions(among: present.entries + [".git"]).keptBack(by: former, in: present) {
        paths.map { Array($0.utf8) }
      }.paths.map { String(decoding: $0, as: UTF8.self) }
    }
    #expect(keptBack(["shop.db"], [["x"], ["y"]], ["/keys/api", ".env"]) == [])
    #expect(keptBack([], lists, flags) == ["a.db", "a.log"])
    #expect(keptBack([], lists, flags + ["*.db"]) == ["a.log"])
    #expect(keptBack(ignored, [lists[0]], flags) == ["a.bak"])
    #expect(keptBack(["*.db"], lists, ["keys/", "other"]) == [".a"])
    #expect(keptBack(ignored + [".DS_Store"], lists, ["keys/"]) == [".a"], "only a flag narrows a flag")
    #expect(keptBack([], [], []) == paths)
  }
}
