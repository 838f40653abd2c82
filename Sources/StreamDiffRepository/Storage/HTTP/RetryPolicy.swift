import Glibc
package import StreamDiffCore

/// Decides whether and when one request is sent again.
package struct RetryPolicy {
  /// What one attempt tells about the next.
  enum Setback: Equatable {
    /// The request had no effect: it was not sent, or the server declined it.
    case declined
    /// The server is overloaded. That is usually a refusal, but a gateway may say it after passing the request on.
    case unavailable
    /// The request may have had its effect.
    case interrupted
  }

  /// About 20 seconds in all.
  package static let patient = Backoff(from: .milliseconds(100), to: .seconds(8))
  /// For a server that has never responded, since its address is probably wrong. Less than a second in all.
  static let brief = Backoff(from: .milliseconds(100), to: .milliseconds(400))
  private static let timeouts = 3
  private static let longestRequestedDelay: Duration = .seconds(30)

  private let isRepeatable: Bool
  private var backoff = patient
  private var firstContact = brief
  private var timeoutsLeft = timeouts
  /// Whether an attempt of a request that is not repeatable may have had its effect.
  private(set) var mayHaveApplied = false

  package init(isRepeatable: Bool) { self.isRepeatable = isRepeatable }

  /// - Parameter code: the error code of S3 in the body.
  /// - Returns: the delay before the next attempt, or `nil` if the response is final.
  package mutating func delay(
    after response: HTTPResponse, code: String?, using random: inout some RandomNumberGenerator
  ) -> Duration? {
    guard let setback = Self.setback(status: response.status, code: code), allowsRetry(after: setback) else {
      return nil
    }
    let requested = response.requestedDelay(now: time(nil))
    return max(backoff.next(using: &random), min(requested, Self.longestRequestedDelay))
  }

  /// - Parameter hasResponded: whether the server has answered any request of this process.
  /// - Returns: the delay before the next attempt, or `nil` if the failure is final.
  package mutating func delay(
    after failure: HTTPFailure, hasResponded: Bool, using random: inout some RandomNumberGenerator
  ) -> Duration? {
    guard allowsRetry(after: failure.wasSent ? .interrupted : .declined) else { return nil }
    switch failure.cause {
    case .certificate, .permanent: return nil
    case .timeout:
      timeoutsLeft -= 1
      return hasResponded && timeoutsLeft > 0 ? backoff.next(using: &random) : nil
    case .network where hasResponded: return backoff.next(using: &random)
    case .network: return firstContact.isExhausted ? nil : firstContact.next(using: &random)
    }
  }

  /// Decides after a reply that is not the server's own. Its sender may have passed the request on.
  /// - Returns: the delay before the next attempt, or `nil` if the failure is final.
  mutating func delayAfterForeignReply(using random: inout some RandomNumberGenerator) -> Duration? {
    allowsRetry(after: .interrupted) && !firstContact.isExhausted ? firstContact.next(using: &random) : nil
  }

  /// - Returns: `nil` if another attempt would get the same response.
  static func setback(status: Int, code: String?) -> Setback? {
    switch (status, code) {
    case (408, _), (429, _), (400, "RequestTimeout"), (400, "IncompleteBody"): .declined
    // The body changed on its way.
    case (400, "BadDigest"): .declined
    // STS could not reach the issuer of the token, or is overloaded.
    case (400, "IDPCommunicationError"), (400, "Throttling"): .declined
    // Two conditional puts overlapped.
    case (409, _): .declined
    case (503, _): .unavailable
    case (501, _), (505, _), (507, _): nil
    case (500..., _): .interrupted
    default: nil
    }
  }

  private mutating func allowsRetry(after setback: Setback) -> Bool {
    if !isRepeatable, setback != .declined { mayHaveApplied = true }
    return (isRepeatable || setback != .interrupted) && !backoff.isExhausted
  }
}
