/// The gRPC status codes (doc/statuscodes.md).
public enum GRPCStatusCode: Int, Hashable, Sendable, CaseIterable, CustomStringConvertible {
  case ok = 0
  case cancelled = 1
  case unknown = 2
  case invalidArgument = 3
  case deadlineExceeded = 4
  case notFound = 5
  case alreadyExists = 6
  case permissionDenied = 7
  case resourceExhausted = 8
  case failedPrecondition = 9
  case aborted = 10
  case outOfRange = 11
  case unimplemented = 12
  case `internal` = 13
  case unavailable = 14
  case dataLoss = 15
  case unauthenticated = 16

  private static let names = [
    "OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS",
    "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE",
    "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED",
  ]

  public var description: String { Self.names[rawValue] }
}

/// A status code and one line of text. A handler that throws it ends the call with it.
public struct GRPCStatus: Error, Hashable, Sendable, CustomStringConvertible {
  public var code: GRPCStatusCode
  public var message: String
  package var reason: StatusReason?

  public static let ok = Self(.ok)

  public init(_ code: GRPCStatusCode, _ message: String = "") {
    self.code = code
    self.message = message
  }

  public var description: String { message.isEmpty ? "\(code)" : "\(code): \(message)" }

  /// Compares the public properties only, so that a caller can construct the status that it expects.
  public static func == (lhs: Self, rhs: Self) -> Bool { (lhs.code, lhs.message) == (rhs.code, rhs.message) }

  public func hash(into hasher: inout Hasher) {
    hasher.combine(code)
    hasher.combine(message)
  }
}

extension GRPCStatus {
  /// The status with which a server refuses a client's bytes.
  public init(_ error: WireError) {
    let code: GRPCStatusCode =
      switch error.code {
      case .malformed: .invalidArgument
      case .framing: .internal
      case .tooLarge, .outOfMemory: .resourceExhausted
      case .unsupported: .unimplemented
      case .unavailable: .unavailable
      }
    self.init(code, error.detail)
  }

  /// Maps an HTTP status without a gRPC status (doc/http-grpc-status-mapping.md, and codes that it leaves out).
  public init(httpStatus: String) {
    let code: GRPCStatusCode =
      switch httpStatus {
      case "400": .internal
      case "401", "407": .unauthenticated
      case "403": .permissionDenied
      case "404": .unimplemented
      case "413", "414", "431": .resourceExhausted
      case "429", "502", "503", "504": .unavailable
      default: .unknown
      }
    self.init(code, "HTTP status \(httpStatus)")
  }
}
