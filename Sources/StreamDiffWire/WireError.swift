/// Why received bytes were refused: a code to act on, and one line of detail.
public struct WireError: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Code: Hashable, Sendable {
    /// The bytes do not follow their format.
    case malformed
    /// A message's prefix contradicts the headers of its call.
    case framing
    /// Exceeds one of our limits.
    case tooLarge
    case outOfMemory
    /// Well-formed, but requires something that we do not support (an encoding, a field value).
    case unsupported
    /// This connection accepts no more requests: the peer sent GOAWAY, or stream numbers are used up. Open another one.
    case unavailable
  }

  public var code: Code
  public var detail: String

  public init(_ code: Code, _ detail: String) {
    self.code = code
    self.detail = detail
  }

  public var description: String { "\(code): \(detail)" }
}
