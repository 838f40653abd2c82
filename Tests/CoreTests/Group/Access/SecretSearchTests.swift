import StreamDiffCore
import Testing

/// Random bytes in the layout of a P-256 key.
private struct Key {
  let point: [UInt8]
  let secret: [UInt8]

  init(using random: inout SplitMix64) {
    point = [4] + noise(64, using: &random)
    secret = [0x30, 0x77, 2, 1, 1, 4, 32] + noise(44, using: &random) + [0xa1, 0x44, 3, 0x42, 0] + point
  }

  /// The end of a certificate's SubjectPublicKeyInfo.
  var certified: [UInt8] { [0x48, 0xce, 0x3d, 3, 1, 7, 3, 0x42, 0] + point }
}

private func noise(_ count: Int, using random: inout SplitMix64) -> [UInt8] {
  (0..<count).map { _ in UInt8(truncatingIfNeeded: random.next()) }
}

private func wrapped(_ text: String, at width: Int, with separator: String) -> String {
  let bytes = Array(text.utf8)
  return stride(from: 0, to: bytes.count, by: width).map {
    String(decoding: bytes[$0...].prefix(width), as: UTF8.self)
  }
  .joined(separator: separator)
}

/// What the search finds, wherever its samples fall.
private func findings(of search: SecretSearch, in content: some Collection<UInt8>) -> [ExposedCredential
  .Kind?]
{
  var findings: [ExposedCredential.Kind?] = []
  for padding in 0..<32 {
    let bytes = [UInt8](repeating: UInt8(ascii: "x"), count: padding) + content
    let found = search.find(in: bytes.span.bytes)
    if !findings.contains(found) { findings.append(found) }
  }
  return findings
}

struct SecretSearchTests {
  @Test(arguments: 0..<3) func findsATokenInEverySpelling(seed: Int) throws {
    var random = SplitMix64(seed: UInt64(seed))
    let authority = noise(400, using: &random)
    func issue() -> AccessToken? {
      AccessToken(
        servers: ["a.example:7400"], certificate: noise(400 + seed, using: &random),
        key: Key(using: &random).secret,
        authorities: [authority])
    }
    let (first, second) = (issue(), issue())
    let token = try #require(first)
    let other = try #require(second)
    let search = SecretSearch(for: [.init(token)])
    let text = token.text
    let spellings: [String] = [
      text, wrapped(text, at: 76, with: "\r\n> "), wrapped(text, at: 10, with: "\n"),
      wrapped(text, at: 40, with: "\" +\n    \""),
      wrapped(text, at: 64, with: "\\n").replacing("/", with: "\\/"),
      text.replacing("+", with: "\\u002B"), text.replacing("+", with: "%2B").replacing("/", with: "%2F"),
      Base64.encode(Array(text.utf8)),
    ]
    for spelling in spellings { #expect(findings(of: search, in: spelling.utf8) == [.token]) }
    #expect(findings(of: search, in: other.text.utf8) == [nil])
    #expect(findings(of: search, in: text.utf8.prefix(500)) == [nil])
    #expect(search.id == SecretSearch(for: [.init(token)]).id)
    #expect(search.id != SecretSearch(for: [.init(other)]).id)
  }

  @Test(arguments: 0..<3) func tellsAPrivateKeyFromItsCertificate(shift: Int) throws {
    var random = SplitMix64(seed: UInt64(shift))
    let key = Key(using: &random)
    let mark = try #require(KeyMark.bytes(forPublicKey: key.point))
    let search = SecretSearch(for: [.init(.authorityKey, mark: mark)])
    let cases: [([UInt8], ExposedCredential.Kind?)] = [
      (key.secret, .authorityKey), (key.certified, nil), (Key(using: &random).secret, nil),
      (Array(key.secret.dropLast(3)), nil), ([], nil),
    ]
    for (content, expected) in cases {
      let der = noise(shift, using: &random) + content
      #expect(findings(of: search, in: der) == [expected])
      for width in [32, 57, 64] {
        let text = wrapped(Base64.encode(der), at: width, with: "\\n").replacing("/", with: "\\/")
        #expect(findings(of: search, in: text.utf8) == [expected])
      }
    }
  }

  @Test(arguments: [0, 32, 33]) func otherKeysHaveNoMark(size: Int) {
    #expect(KeyMark.bytes(forPublicKey: [UInt8](repeating: 4, count: size)) == nil)
  }
}
