/// Why a session cannot continue: a fault of the peer or the network, never of this process.
public struct SyncProtocolError: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Code: Sendable {
    /// The peer broke the rules of the session.
    case protocolViolation
    /// A checksum does not match: bytes were damaged on the way. Another attempt may succeed.
    case dataLoss
    /// The peer exceeds one of the `SyncLimits`.
    case limit
    /// A version or a feature that this program does not know.
    case unsupported
    /// Both sides are correct but incompatible, such as a directory pushed into a plain keyspace.
    case refused
    /// The session expired because it was idle for too long. A sender that compares begins another; without
    /// comparison, what was applied is unknown here.
    case sessionExpired
    /// The session continues over a newer connection.
    case sessionSuperseded
    /// Another session writes the directory keyspace, or has written it since: wait, then read the source again.
    case busy
    /// This machine is out of memory for the codec.
    case resources
  }

  public var code: Code
  public var detail: String

  public init(_ code: Code, _ detail: String) {
    self.code = code
    self.detail = detail
  }

  public var description: String { detail }

  static func violation(_ detail: String) -> SyncProtocolError {
    SyncProtocolError(.protocolViolation, detail)
  }
}
