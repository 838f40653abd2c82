public import StreamDiffWire

/// How a call failed. What a caller may do next differs by case.
public enum RPCError: Error, Sendable, CustomStringConvertible {
  /// The call was certainly not processed: no connection, refused, or cut off by GOAWAY. Try again.
  case unreachable(String)
  /// The connection or the stream ended after the call had been sent, without the server's status: whether it took
  /// effect is unknown.
  case lost(String)
  /// Something in front of the server refused the call, and will again: it had no effect.
  case refused(GRPCStatus)
  /// The status from the peer, or a limit, deadline or cancellation at this end.
  case status(GRPCStatus, trailers: Metadata)

  public init(_ code: GRPCStatusCode, _ message: String) {
    self = .status(GRPCStatus(code, message), trailers: Metadata())
  }

  /// `nil` for a call that ended with OK.
  init?(_ end: GRPCEnd) {
    switch end {
    case .answered(let status, let trailers):
      guard status.code != .ok else { return nil }
      self = .status(status, trailers: trailers)
    case .refused(let status): self = .refused(status)
    case .lost(let reason): self = .lost(reason)
    case .unprocessed(let reason): self = .unreachable(reason)
    }
  }

  public var description: String {
    switch self {
    case .unreachable(let reason): "unreachable: \(reason)"
    case .lost(let reason): "connection lost: \(reason)"
    case .refused(let status), .status(let status, _): "\(status)"
    }
  }

  /// The status a caller sees: UNAVAILABLE for a lost connection.
  public var status: GRPCStatus {
    switch self {
    case .unreachable(let reason), .lost(let reason): GRPCStatus(.unavailable, reason)
    case .refused(let status), .status(let status, _): status
    }
  }

  public var trailers: Metadata {
    if case .status(_, let trailers) = self { trailers } else { Metadata() }
  }

  /// Trailers beside UNAVAILABLE and RESOURCE_EXHAUSTED: the call had no effect here. Without them it may have had one.
  public static let notApplied = Metadata(fields: [HeaderField("streamdiff-applied", "no")])

  /// Trailers of a call that ended at an invalid message prefix, which no checksum covers.
  static let invalidPrefix = Metadata(fields: [HeaderField("streamdiff-prefix", "invalid")])

  package var hasInvalidPrefix: Bool { trailers["streamdiff-prefix"] == "invalid" }

  private static let unknownOutcomeField = HeaderField("streamdiff-applied", "unknown")

  /// Answers a repeated call whose first attempt may have taken effect, and that must not be applied again.
  package static func unknownOutcome(_ reason: String) -> RPCError {
    .status(GRPCStatus(.unknown, reason), trailers: Metadata(fields: [unknownOutcomeField]))
  }

  package var hasUnknownOutcome: Bool {
    trailers[Self.unknownOutcomeField.name] == Self.unknownOutcomeField.value
  }

  /// The server vouches that the call had no effect.
  public var isNotApplied: Bool { trailers["streamdiff-applied"] == "no" }

  /// Trailer with which a server asks its clients not to try again: waiting does not help (gRPC proposal A6, "Pushback").
  public static let noRetry = HeaderField("grpc-retry-pushback-ms", "-1")

  /// The server asks not to try again.
  public var forbidsRetry: Bool { trailers[Self.noRetry.name].map { UInt64($0) == nil } ?? false }

  /// How long the server asks the client to wait before it tries again.
  package var pushback: Duration? {
    trailers[Self.noRetry.name].flatMap { UInt32($0) }.map { .milliseconds($0) }
  }

  /// Returns the trailer that asks a client to wait for `delay`.
  static func pushbackField(_ delay: Duration) -> HeaderField {
    HeaderField(noRetry.name, "\(Int(delay / .milliseconds(1)))")
  }
}
