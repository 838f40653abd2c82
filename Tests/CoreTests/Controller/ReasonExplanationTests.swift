import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("The controller's reasons in plain words")
struct ReasonExplanationTests {
  @Test("each part becomes a sentence with its numbers, and an unknown part keeps its words")
  func sentences() {
    let reason =
      "zstd 9 for none: network 17.9 MB/s, ratio 3.0: 53.6 MB/s instead of 17.9 MB/s; the network is the limit; costs $1"
    #expect(
      ReasonExplanation.text(of: reason) == """
        Changed from no compression to zstd 9, expecting 53.6 MB/s instead of 17.9 MB/s: the network carries 17.9 MB/s \
        and the compression ratio is 3.0. The network limits the speed. Costs $1.
        """)
    #expect(ReasonExplanation.text(of: "") == "")
  }

  @Test(
    "every reason that a policy gives is restated",
    arguments: [AdaptationSettings.Policy.model, .threshold, .fixed])
  func coverage(policy: AdaptationSettings.Policy) {
    var parts: Set<String> = []
    for seed in 0..<12 {
      var random = SplitMix64(seed: seed)
      var settings = AdaptationSettings()
      settings.policy = policy
      var transfer = VirtualTransfer(seed: seed)
      transfer.controller = TransferController(settings)
      for _ in 0..<2 { _ = transfer.run(SweepTests.conditions(&random), seconds: 8, settle: 4) }
      parts.formUnion(transfer.decisions.flatMap { $0.reason.split(separator: "; ").map { String($0) } })
    }
    #expect(!parts.isEmpty)
    for part in parts { #expect(ReasonExplanation.text(of: part).lowercased() != "\(part.lowercased()).") }
  }

  @Test("a peer's scrambled reason is still text")
  func scrambled() {
    let words = [
      "zstd 1", " for ", ": ", "network ", ", ratio ", " instead of ", "; ", "*", "$", "$9", "\u{301}",
      "bbr: ",
    ]
    var random = SplitMix64(seed: 1)
    for _ in 0..<2000 {
      let reason = "x" + (0..<8).compactMap { _ in words.randomElement(using: &random) }.joined()
      #expect(ReasonExplanation.text(of: reason).hasSuffix("."), "\(reason)")
    }
  }
}
