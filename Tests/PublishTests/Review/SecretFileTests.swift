import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffPublish

@Suite struct SecretFileTests {
  private static let key = "-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA\n"
  private static let files: [(String, String, Bool)] = [
    (".env", "A=1", true), ("app/.env.local", "A=1", true), (".env", "", false),
    (".env.example", "A=", false),
    (".env.local.sample", "A=", false), (".environment", "A=1", false), ("sky.env", "texture", false),
    (".netrc", "machine a", true), ("a/.git-credentials", "https://", true),
    (".aws/credentials", "[a]", true),
    ("docs/credentials", "how to get them", false), ("my.aws/credentials", "[a]", false),
    (".npmrc", "//a/:_authToken=abc", true), (".npmrc", "_auth = \"abc\"\r\n", true),
    (".npmrc", "//a/:_authToken=${TOKEN}", false), (".npmrc", "; _authToken=abc", false),
    (".npmrc", "always-auth=true\n_authToken=\n", false), (".pypirc", "[pypi]\npassword: abc", true),
    (".docker/config.json", #"{"auths":{"a":{"auth":"YTpi"}}}"#, true),
    (".docker/config.json", #"{"auths":{"a":{"auth":""}}}"#, false), ("config.json", #"{"auth":"a"}"#, false),
    ("tls.txt", "# a\n-----BEGIN PRIVATE KEY-----\n" + String(repeating: "A", count: 64), true),
    ("id_ed25519", key, true), ("notes.txt", key, true), ("both.pem", "subject=a\n" + key, true),
    ("test.py", "KEY = '''\n" + key, false), ("id_rsa.pub", "ssh-rsa AAAA", false),
    ("talk.key", "slides", false),
    ("a.json", #"{"type": "service_account", "private_key": "-----BEGIN PRIVATE KEY-----"}"#, true),
    ("b.json", #"{"type": "service_account", "private_key": ""}"#, false),
  ]

  @Test("a secret is known by its name or its content, and a template is none", arguments: files)
  func recognition(path: String, content: String, isSecret: Bool) {
    let (path, content) = (Array(path.utf8), Array(content.utf8))
    let isNamed = SecretFile.sign(of: path, size: UInt64(content.count)) == .name
    #expect((isNamed || SecretFile.holdsSecret(content, at: path)) == isSecret)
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
      let line = IgnoreExceptions.line(for: path)
      #expect(IgnoreExceptions(among: try Self.patterns(line)).unnamed(among: [path]).isEmpty, "\(line)")
    }
  }

  @Test(
    "a file stays back until a new exception, or one that names it, lets it through",
    arguments: [
      ("", true), ("!/www", true), ("!/www\n!/www/private/", false), ("!*.csv", false), ("!a.csv", false),
    ])
  func keptBack(lines: String, staysBack: Bool) throws {
    let former = try Self.patterns("/*\n!/www\n/www/private/")
    let paths = ["www/page", "www/private/a.csv"].map { Array($0.utf8) }
    let found = IgnoreExceptions(among: try Self.patterns(lines)).keptBack(by: former) { paths }
    #expect(found.paths == (staysBack ? [paths[1]] : []))
  }
}
