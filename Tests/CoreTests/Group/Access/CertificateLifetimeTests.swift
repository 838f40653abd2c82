import StreamDiffCore
import Testing

@Suite("Certificate lifetime")
struct CertificateLifetimeTests {
  @Test(
    "the warning starts at a fifth of the lifetime, and at most 30 days before its end",
    arguments: [(3600, 720), (86_400, 17_280), (90 * 86_400, 18 * 86_400), (365 * 86_400, 30 * 86_400)])
  func warning(seconds: Int, threshold: Int) {
    let remaining = [seconds, seconds / 3, threshold, threshold - 1, -1]
    let warns = remaining.map { CertificateLifetime(seconds: seconds, secondsLeft: $0).isEnding }
    #expect(warns == [false, false, false, true, true])
  }
}
