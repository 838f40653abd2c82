/// Why an export of spans failed, and whether OTLP allows another attempt (OTLP specification, "Failures").
package struct ExportFailure: Error, Sendable {
  package enum Kind: Hashable, Sendable {
    /// The collector would refuse the same request again.
    case permanent
    /// The collector cannot take the request now, and may have said how long to wait.
    case temporary(delay: Duration?)
    /// The connection failed or ended without a response.
    case unanswered
  }

  package let kind: Kind
  package let reason: String

  package init(_ kind: Kind, _ reason: String) {
    self.kind = kind
    self.reason = reason
  }

  /// - Parameter retryAfter: the header of that name. OTLP gives it in seconds; any other form is ignored.
  package init(httpStatus: UInt, retryAfter: String?) {
    let delay = retryAfter.flatMap { UInt32($0) }.map { Duration.seconds($0) }
    let isTemporary = [429, 502, 503, 504].contains(httpStatus)
    self.init(isTemporary ? .temporary(delay: delay) : .permanent, "HTTP status \(httpStatus)")
  }
}

/// Decides when a batch of spans is sent again.
///
/// A retry can deliver a span twice. Other failures and a full queue drop spans, because tracing must not slow the
/// process.
package struct ExportRetry: Sendable {
  /// A batch that keeps failing for this long is dropped, so that it cannot hold up the later ones.
  package static let limit = Duration.seconds(300)

  private var backoff = Backoff(from: .milliseconds(100), to: .seconds(5))

  package init() {}

  /// - Parameter elapsed: the time since the first attempt began.
  /// - Returns: the pause before the next attempt, or `nil` to drop the batch.
  package mutating func pause(
    after failure: ExportFailure, elapsed: Duration, using random: inout some RandomNumberGenerator
  ) -> Duration? {
    guard failure.kind != .permanent else { return nil }
    var pause = backoff.next(using: &random)
    if case .temporary(let delay?) = failure.kind { pause = max(pause, min(delay, Self.limit)) }
    return elapsed < Self.limit ? pause : nil
  }
}
