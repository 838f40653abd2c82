import StreamDiffCore
import Testing

@Suite struct ReleaseFloorTests {
  @Test("releases compare as numbers")
  func order() throws {
    let texts = ["0.8.12", "0.9.0 (5953f4fc)", "0.9.1", "0.10.0-rc1", "1.0.0"]
    let releases = try texts.map { try #require(ReleaseNumber($0)) }
    #expect(releases.reversed().sorted() == releases)
    #expect(releases.map(\.description) == ["0.8.12", "0.9.0", "0.9.1", "0.10.0", "1.0.0"])
    #expect(ReleaseFloor.oldest < ReleaseNumber.current)
  }

  @Test(
    "a release has three numbers",
    arguments: ["", "embedded", "0.9", "0..9", "0.9.0.1", "-1.0.0", "0.99999999999999999999.0"])
  func malformed(text: String) { #expect(ReleaseNumber(text) == nil) }

  @Test(
    "a member is judged by the release in its hello",
    arguments: [("0.10.0", true), ("0.11.0", true), ("1.0.0", true), ("0.9.9", false), ("", false)])
  func judgement(stated: String, isAdmitted: Bool) {
    var hello = PeerHello(
      node: NodeID(2), directory: DirectoryID(high: 0, low: 2), process: 1, group: nil, peers: [], held: .none
    )
    hello.release = ReleaseNumber(stated)
    let refusal = ReleaseFloor.refusal(of: hello)
    #expect((refusal == nil) == isAdmitted)
    guard let refusal else { return }
    // Any other code would stop the refused member.
    #expect(refusal.code == .foreign)
    #expect(refusal.detail.hasPrefix("member 2 ") && refusal.detail.hasSuffix("upgrade it to 0.10.0 first"))
  }
}
