package import StreamDiffCore
package import StreamDiffTransport
package import StreamDiffWire

/// Ends a session early for reasons of this side: its source, its sink, or the caller's limits.
public struct SyncLocalError: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Code: Hashable, Sendable {
    /// A value is gone or is no longer what was announced: scan again.
    case sourceChanged
    /// The source cannot be read.
    case sourceFailed
    /// More deletions than the caller allows without being asked.
    case tooManyDeletions(count: Int, of: Int)
    /// What is to stay at the receiver and what the source has cannot both be there.
    case inTheWay
    /// The peer went away before the session was over.
    case endedEarly
  }

  public let code: Code
  public let detail: String
  /// Whether `.tooManyDeletions` counts those of earlier rounds too, which no later round can undo.
  var spansRounds = false

  public init(_ code: Code, _ detail: String) { (self.code, self.detail) = (code, detail) }

  public var description: String { detail }
}

/// Tells a client why a session was ABORTED: metadata beside the status.
package enum SessionEnd: String {
  static let name = "streamdiff-session"

  case expired
  case superseded
  case busy

  package init?(_ error: SyncProtocolError) {
    switch error.code {
    case .sessionExpired: self = .expired
    case .sessionSuperseded: self = .superseded
    case .busy: self = .busy
    default: return nil
    }
  }

  package var metadata: Metadata { Metadata(fields: [HeaderField(Self.name, rawValue)]) }
}

extension RPCError {
  /// Why a session was aborted; `nil` for other errors.
  var sessionEnd: SessionEnd? { trailers[SessionEnd.name].flatMap { SessionEnd(rawValue: $0) } }

  private static let rootMismatchField = HeaderField("streamdiff-publish", "root-mismatch")

  /// Refuses a push whose `--if-root` does not hold.
  package static func rootMismatch(_ reason: String) -> RPCError {
    .status(GRPCStatus(.failedPrecondition, reason), trailers: Metadata(fields: [rootMismatchField]))
  }

  var isRootMismatch: Bool { trailers[Self.rootMismatchField.name] == Self.rootMismatchField.value }
}

extension SyncProtocolError {
  /// The error for every server that lacks a method, or that has ignored a part of a request.
  package static let serverTooOld: SyncProtocolError = SyncProtocolError(
    .refused, "the server needs StreamDiff \(ReleaseFloor.oldest) or later: upgrade it")
}
