import StreamDiffCore
import Testing
@testable import CoreSupport

struct ExposedCredentialTests {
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
    let both = ExposedCredential.refusal(of: [key, own], in: "site", isRelease: true)
    #expect(both.hasPrefix("bob's/[a]*.key is a private key beside") && !both.contains("--allow"))
    #expect(both.hasSuffix(#"--exclude '/bob'\''s/\[a\]\*.key' --exclude '/k'"#))
    #expect(both.contains("move them out of site,"))
    let single = ExposedCredential.refusal(of: [own], in: nil, isRelease: false)
    #expect(single.hasPrefix("k is the file of --sign-key") && single.contains(Danger.credentials.flag))
    #expect(!single.contains("--exclude"))
  }
}
