import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

extension GRPCStatus {
  /// Returns the status that tells a caller what it can do about `error`.
  init(mapping error: any Error) {
    if let error = error as? GRPCStatus {
      self = error
    } else if let error = error as? RPCError {
      self = error.status
    } else if let error = error as? WireError {
      self.init(error)
    } else {
      let (code, message) = Self.codeAndMessage(of: error)
      self.init(code, message, reason: code == .dataLoss && error is StorageError ? .storedDamage : nil)
    }
  }

  private static func codeAndMessage(of error: any Error) -> (GRPCStatusCode, String) {
    switch error {
    case let error as ReplicaError:
      switch error.code {
      case .overloaded, .readOnly: (.resourceExhausted, error.detail)
      case .unavailable: (.unavailable, error.detail)
      case .uncertain: (.unavailable, "\(error.detail); whether the change was made is unknown")
      case .halted, .notLeader: (.failedPrecondition, error.detail)
      case .damaged: (.dataLoss, error.detail)
      case .tooLarge: (.invalidArgument, error.detail)
      }
    case let error as StorageError:
      switch error.code {
      case .damaged: (.dataLoss, "\(error)")
      case .noSpace: (.resourceExhausted, "\(error)")
      case .tooLarge: (.invalidArgument, "\(error)")
      case .notFound: (.notFound, "\(error)")
      case .io, .locked, .newerFormat, .foreign, .unwritable, .closed, .notCached: (.unavailable, "\(error)")
      }
    case let error as SyncProtocolError:
      switch error.code {
      case .protocolViolation: (.invalidArgument, error.detail)
      case .dataLoss: (.dataLoss, error.detail)
      case .limit, .resources: (.resourceExhausted, error.detail)
      case .unsupported: (.unimplemented, error.detail)
      case .refused: (.failedPrecondition, error.detail)
      case .sessionExpired, .sessionSuperseded, .busy: (.aborted, error.detail)
      }
    case let error as SyncLocalError:
      switch error.code {
      case .sourceChanged, .tooManyDeletions, .inTheWay: (.aborted, error.detail)
      case .sourceFailed: (.internal, error.detail)
      case .endedEarly: (.cancelled, error.detail)
      }
    case let error as OperationError: (.invalidArgument, error.detail)
    case let error as MemberRefusal:
      switch error.code {
      case .invalid: (.invalidArgument, error.description)
      case .unavailable: (.unavailable, error.description)
      case .unsafe: (.failedPrecondition, error.description)
      }
    case is CancellationError: (.cancelled, "the call was cancelled")
    default: (.unknown, "\(error)")
    }
  }
}

extension RPCError {
  /// Returns the status for `error`, with the metadata that a client needs beside it.
  init(mapping error: any Error) {
    let trailers =
      switch error {
      case let error as SyncProtocolError: SessionEnd(error)?.metadata
      case let error as ReplicaError where error.isBeforeProposal: error.trailers
      case let error as RPCError: error.trailers
      default: Metadata?.none
      }
    self = .status(GRPCStatus(mapping: error), trailers: trailers ?? Metadata())
  }
}

extension ReplicaError {
  /// Whether the command was refused before it came to the log.
  fileprivate var isBeforeProposal: Bool {
    switch code {
    case .unavailable, .overloaded, .readOnly, .halted, .tooLarge, .notLeader: true
    case .damaged, .uncertain: false
    }
  }

  /// Beside the note that nothing happened: where to go instead, or that there is nothing to wait for.
  fileprivate var trailers: Metadata {
    var fields = RPCError.notApplied.fields
    if let leader { fields.append(HeaderField(Redirect.leaderField, leader)) }
    if let group { fields.append(HeaderField(Redirect.groupField, group)) }
    if code == .readOnly { fields.append(RPCError.noRetry) }
    return Metadata(fields: fields)
  }
}

extension UnaryCall {
  /// Ends the call with the status and trailers for `error`.
  func fail(mapping error: any Error) {
    let failure = RPCError(mapping: error)
    fail(failure.status, trailers: failure.trailers)
  }

  /// Answers from a new task, with the result or the error of `body`.
  func respondLater<Response: WireMessage>(_ body: @escaping @Sendable () async throws -> Response) {
    Task {
      do { respond(try await body().encode()) } catch { fail(mapping: error) }
    }
  }

  /// Answers from a new task, with an empty message or the error of `body`.
  func acknowledgeLater(_ body: @escaping @Sendable () async throws -> Void) {
    Task {
      do {
        try await body()
        respond(ByteBuffer())
      } catch {
        fail(mapping: error)
      }
    }
  }
}
