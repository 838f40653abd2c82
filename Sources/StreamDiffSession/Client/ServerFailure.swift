import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

package typealias ServerFailure = Failover<ServerAddress>.Failure

/// Why the attempts of one round failed, for a person.
struct RoundFailures {
  private var response: (any Error)?
  private var unreachable: [(server: ServerAddress, error: any Error)] = []
  private var refusal: TLSError?
  /// The denial by a fallback that has not shown its group. It is the result only if no other server responds.
  private var denial: (any Error)?

  /// The servers that belong to a superseded group. Each would win a race against a distant successor.
  private(set) var superseded: Set<ServerAddress> = []

  /// Whether a superseded group has answered, and no other.
  var reachesOnlySuperseded: Bool { !superseded.isEmpty && response == nil }
  /// Whether every server belongs to a superseded group.
  var isAllSuperseded: Bool {
    reachesOnlySuperseded && unreachable.allSatisfy { superseded.contains($0.server) }
  }

  /// Whether only certificates or roles stood in the way, so that waiting does not help.
  var hasOnlyRefusals: Bool {
    guard response == nil else { return false }
    return denial != nil || refusal != nil && unreachable.isEmpty
  }

  /// Returns the error to report for a fallback that leads to a stranger, or to a server that may be one; otherwise `nil`.
  /// - Parameter isConfirmed: whether the server has shown the client's group. A denial does not show it.
  mutating func obstacle(_ error: any Error, atFallback server: ServerAddress, isConfirmed: Bool) -> RPCError?
  {
    switch error {
    case let error as TLSError where error.isFromUntrustedPeer: return .unreachable(error.description)
    case RPCError.refused(let status): return .unreachable("\(server): \(status.message)")
    case RPCError.status(let status, _) where status.reason == .otherGroup:
      return .unreachable("\(server): it belongs to another group than the one last seen")
    case RPCError.status(let status, _) where status.code == .permissionDenied && !isConfirmed:
      denial = error
      return .unreachable("\(server): \(status.message)")
    default: return nil
    }
  }

  /// - Parameter advice: how to use that group nevertheless.
  /// - Returns: the error to report.
  mutating func noteSuperseded(_ status: GRPCStatus, at server: ServerAddress, advice: String?) -> RPCError {
    let hint = superseded.isEmpty ? advice.map { " (\($0))" } : nil
    superseded.insert(server)
    let message = "\(server): \(status.message)\(hint ?? "")"
    return .status(GRPCStatus(.unavailable, message, reason: .superseded), trailers: Metadata())
  }

  /// - Returns: what a server responded last; if none did, why each cannot be reached.
  mutating func add(
    _ error: any Error, _ failure: ServerFailure, at server: ServerAddress
  ) -> any Error {
    switch failure {
    case .notLeader: break  // what happens at the leader says more
    case .unreachable where error is TLSError: refusal = error as? TLSError
    case .unreachable: unreachable.append((server, error))
    case .broken, .silent, .unavailable: response = error
    }
    if let response { return response }
    if let denial { return denial }
    if let refusal { return refusal }
    guard unreachable.count > 1 else { return unreachable.first?.error ?? error }
    return RPCError.unreachable(
      unreachable.map { Self.reason(of: $0.error, at: $0.server) }.joined(separator: "; "))
  }

  private static func reason(of error: any Error, at server: ServerAddress) -> String {
    let reason =
      switch error {
      case RPCError.unreachable(let reason), RPCError.lost(let reason): reason
      case RPCError.status(let status, _) where status.reason == .superseded: status.message
      default: "\(error)"
      }
    return reason.hasPrefix("\(server)") ? reason : "\(server): \(reason)"
  }
}

extension Failover.Failure where Server == ServerAddress {
  /// - Returns: `nil` for an error with which no other server, and no other attempt, can help.
  package init?(_ error: any Error) {
    guard let error = error as? RPCError else { return nil }
    if let leader = error.leader {
      self = .notLeader(leader)
      return
    }
    switch error {
    case .unreachable, .lost: self = .broken
    case .refused: return nil
    case .status(let status, _):
      switch status.code {
      case .unavailable: self = .unavailable
      case .deadlineExceeded: self = .silent
      default: return nil
      }
    }
  }

  /// Whether the connection works, and only the server cannot do what it is asked for.
  var isResponse: Bool {
    switch self {
    case .unavailable, .notLeader: true
    case .unreachable, .broken, .silent: false
    }
  }
}

extension Failover.Step {
  /// Whether every server has had its attempt.
  var endsRound: Bool {
    guard case .connect(_, let wait) = self else { return true }
    return wait > .zero
  }
}

extension RPCError {
  /// Whether the call will be repeated although this attempt may have taken effect.
  var mayHaveApplied: Bool { ServerFailure(self) != nil && !isNotApplied }

  /// The leader that a replica names instead of serving a call that only the leader can serve; `nil` for other errors.
  var leader: ServerAddress? { Redirect(self)?.leader }
}
