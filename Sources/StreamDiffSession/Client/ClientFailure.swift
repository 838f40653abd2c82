package import StreamDiffCore
import StreamDiffTransport
package import StreamDiffWire

/// The failure of a command, by what its caller can do about it.
public struct ClientFailure: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Kind: Sendable {
    /// It was tried and did not work.
    case failed
    /// Bytes are not what they should be.
    case verification
    /// No server responds there, or it went away.
    case unreachable
    /// It was sent, and no response came in time: it may have been done or not.
    case unknown
    /// The server or this program refuses: rights, limits, rules.
    case refused
  }

  /// Reasons that some callers handle.
  public enum Reason: Sendable {
    case tooManyDeletions
    /// The server is connected and does not respond.
    case silent
    /// Another push writes the keyspace.
    case busy
    /// A file of the source is no longer as it was scanned.
    case sourceChanged
    /// A conditional put or push found another value or root than it expected, and changed nothing.
    case conflict
    /// The servers cannot continue a watch from its index. Scan, then watch after the index of the scan.
    case historyLost
    /// The watched keyspace was dropped.
    case keyspaceDropped
  }

  /// Boxes the rarely used fields, because the optimizer of Swift 6.3 crashes on a larger `ClientFailure`.
  private final class Context: Sendable {
    let statusReason: StatusReason?
    let advice: (problem: String, remedy: Remedy)?
    let partialResult: (any Sendable)?

    init(
      _ statusReason: StatusReason?, advice: (problem: String, remedy: Remedy)? = nil,
      partialResult: (any Sendable)? = nil
    ) {
      self.partialResult = partialResult
      self.statusReason = statusReason
      self.advice = advice
    }
  }

  public let kind: Kind
  public private(set) var detail: String
  /// Whether another attempt may succeed.
  public let isTransient: Bool
  public let reason: Reason?
  /// What `FollowPolicy` decides by.
  package private(set) var cause: FailureCause
  /// Whether the call was answered with UNAVAILABLE, which a failed connection is not.
  private(set) var isDeclined = false
  private var context: Context?
  /// The client's only server, if it could not reach it. `detail` then names it.
  package internal(set) var unreachedServer: ServerAddress?

  /// A full disk or queue passes, a server or proxy may reset a stream, and the next attempt has a new session.
  private static let resumableCodes: Set<GRPCStatusCode> = [
    .resourceExhausted, .cancelled, .aborted, .internal,
  ]

  public init(_ kind: Kind, _ detail: String, isTransient: Bool = false, reason: Reason? = nil) {
    (self.kind, self.detail, self.isTransient, self.reason) = (kind, detail, isTransient, reason)
    cause =
      switch (kind, reason) {
      case (.verification, _): isTransient ? .mismatch : .damage
      case _ where isTransient: .outage
      case (_, .tooManyDeletions): .deletionGuard
      case (_, .busy): .busy
      case (_, .sourceChanged): .source
      case (.unreachable, _): .storageFailed
      case (.refused, _): .refusal
      default: .other
      }
  }

  package init(missing keyspace: KeyspaceName) {
    self.init(status: GRPCStatus(missing: keyspace))
    cause = .missing
  }

  /// The failure of a call that has done a part of its work.
  package init(failed detail: String, after partialResult: some Sendable) {
    self.init(.failed, detail)
    context = Context(nil, partialResult: partialResult)
  }

  package var partialResult: (any Sendable)? { context?.partialResult }

  package var statusReason: StatusReason? { context?.statusReason }

  /// What the user can do. A command that words it in its own flags prints it after `problem`, in place of `detail`.
  package var remedy: Remedy? { context?.advice?.remedy ?? (isChangeDenied ? .usePublishingRole : nil) }

  /// The text of `detail` without the general wording of `remedy`.
  package var problem: String { context?.advice?.problem ?? detail }

  /// Sets the remedy, and ends `detail` with its general wording.
  package func with(_ remedy: Remedy) -> Self {
    var failure = with(remedy, after: problem)
    failure.detail = "\(problem); \(remedy)"
    return failure
  }

  /// Sets the remedy of a failure whose `detail` has that advice already.
  package func with(_ remedy: Remedy, after problem: String) -> Self {
    var failure = self
    failure.context = Context(statusReason, advice: (problem, remedy))
    return failure
  }

  /// Whether the call needs versions, and the keyspace has none.
  package var isNotVersioned: Bool { statusReason == .notVersioned }

  package var missingKeyspace: KeyspaceName? {
    if case .missingKeyspace(let name) = statusReason { name } else { nil }
  }

  /// Whether the server could not read its own data.
  package var isStoredDamage: Bool { statusReason == .storedDamage }

  /// Whether the server has refused a change because of the caller's role.
  package var isChangeDenied: Bool { statusReason == .needsWriter || needsOperator }

  package var needsOperator: Bool { statusReason == .needsOperator }

  package func preceded(by text: String) -> Self {
    var failure = self
    failure.detail = text + detail
    if let advice = context?.advice { failure = failure.with(advice.remedy, after: text + advice.problem) }
    return failure
  }

  /// Appends a hint to `detail`, unless a nested call has done so.
  package func adding(hint: String) -> Self {
    var failure = self
    if !detail.hasSuffix(hint) { failure.detail += hint }
    return failure
  }

  package func caused(by cause: FailureCause) -> Self {
    var failure = self
    failure.cause = cause
    return failure
  }

  /// Whether the failure is transient, or passes but lasts too long for a single command to wait, such as a server's full disk.
  package var isResumable: Bool { cause == .outage || cause == .mismatch }

  public var description: String { detail }

  /// Compares the public properties only, so that a caller can construct the failure that it expects.
  public static func == (lhs: Self, rhs: Self) -> Bool {
    (lhs.kind, lhs.detail, lhs.isTransient, lhs.reason) == (rhs.kind, rhs.detail, rhs.isTransient, rhs.reason)
  }

  public func hash(into hasher: inout Hasher) {
    hasher.combine(kind)
    hasher.combine(detail)
  }

  /// Classifies any error that this module throws.
  public init(_ error: any Error) {
    switch error {
    case let error as ClientFailure: self = error
    case let error as RPCError:
      self.init(rpc: error)
      if Self.resumableCodes.contains(error.status.code) { cause = .outage }
      // A proxy or a captive portal has answered in place of the server.
      if case .refused = error { cause = .outage }
      if case .status(let status, _) = error { isDeclined = status.code == .unavailable }
    case let error as GRPCStatus: self.init(status: error)
    case let error as FileError:
      let isRefusal = error.code == .tooLarge || error.code == .refused
      self.init(isRefusal ? .refused : .failed, "\(error)")
      if error.code == .noSpace { cause = .diskFull }
      if error.isLocked { cause = .destinationLocked }
    case let error as SyncLocalError: self.init(sync: error)
    case let error as SyncProtocolError: self.init(sync: error)
    case let error as any ClientFailureConvertible: self = error.clientFailure
    case let error as GroupStart.Refusal: self.init(.refused, error.description)
    case let error as TLSError:
      self.init(.refused, error.description)
      if error.isFromUntrustedPeer { cause = .outage }
    case let error as PeerRefusal: self.init(.refused, error.detail)
    case let error as WireError:
      self.init(.failed, "a response of the server cannot be read: \(error.detail)")
    case is CancellationError: self.init(.failed, "interrupted")
    default: self.init(.failed, "\(error)")
    }
  }

  private init(rpc error: RPCError) {
    switch error {
    case .unreachable, .lost: self.init(.unreachable, printable("\(error)".utf8), isTransient: true)
    case .status(let status, _) where error.sessionEnd == .busy:
      self.init(.failed, printable(status.message.utf8), reason: .busy)
    case .status(let status, _) where error.isRootMismatch:
      self.init(.refused, printable(status.message.utf8), reason: .conflict)
    case .status(let status, _) where error.hasUnknownOutcome:
      self.init(.unknown, printable(status.message.utf8))
    case .status(let status, _) where error.leader != nil:
      self.init(.unreachable, printable(status.message.utf8), isTransient: true)
    case .refused(let status): self.init(.refused, printable(status.message.utf8))
    // Nobody else knows the session: an earlier stream of ours, delayed on its way, has arrived after all.
    case .status(let status, _) where error.sessionEnd == .superseded:
      self.init(.failed, printable(status.message.utf8), isTransient: true)
    case .status(let status, _): self.init(status: status)
    }
  }

  private init(status: GRPCStatus) {
    // The message may be missing. It is made printable, so that no server can control a terminal.
    let detail = status.message.isEmpty ? "\(status)" : printable(status.message.utf8)
    switch status.code {
    case .unavailable: self.init(.unreachable, detail, isTransient: true)
    case .deadlineExceeded: self.init(.unreachable, detail, isTransient: true, reason: .silent)
    case .dataLoss: self.init(.verification, detail, isTransient: true)
    case .unimplemented:
      self.init(.refused, "\(SyncProtocolError.serverTooOld.detail), or check the address (\(detail))")
    case .permissionDenied, .unauthenticated, .resourceExhausted, .failedPrecondition:
      self.init(.refused, detail)
    default: self.init(.failed, detail)
    }
    context = Context(status.reason)
  }

  private init(sync error: SyncLocalError) {
    switch error.code {
    case .endedEarly: self.init(.unreachable, error.detail, isTransient: true)
    case .tooManyDeletions:
      self.init(
        .refused, "\(error.detail); --delete-anyway allows it", reason: .tooManyDeletions)
      if error.spansRounds { cause = .massDeletion }
    case .sourceChanged: self.init(.failed, error.detail, reason: .sourceChanged)
    case .sourceFailed, .inTheWay: self.init(.failed, error.detail)
    }
  }

  private init(sync error: SyncProtocolError) {
    switch error.code {
    case .dataLoss: self.init(.verification, error.detail, isTransient: true)
    case .limit, .refused: self.init(.refused, error.detail)
    case .busy: self.init(.failed, error.detail, reason: .busy)
    case .protocolViolation, .unsupported, .resources, .sessionExpired, .sessionSuperseded:
      self.init(.failed, error.detail)
    }
  }
}

/// An error of a module that the client does not depend on.
package protocol ClientFailureConvertible: Error {
  var clientFailure: ClientFailure { get }
}
