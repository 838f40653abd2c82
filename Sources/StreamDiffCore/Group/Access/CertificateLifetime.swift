/// How long a certificate is valid, and how much of that time remains.
package struct CertificateLifetime: Hashable, Sendable {
  private static let longestWarningSeconds = 30 * 86_400
  /// Issuers such as cert-manager and step-ca renew when a third remains, so a working renewal comes before the warning.
  /// `tools/monitoring/rules.yml` uses the same share.
  private static let warningDivisor = 5

  package let seconds: Int
  /// Negative once the certificate has expired.
  package let secondsLeft: Int

  package init(seconds: Int, secondsLeft: Int) {
    self.seconds = seconds
    self.secondsLeft = secondsLeft
  }

  /// Whether less than a fifth of the lifetime, and less than 30 days, remain.
  package var isEnding: Bool {
    secondsLeft < min(max(seconds, 0) / Self.warningDivisor, Self.longestWarningSeconds)
  }
}
