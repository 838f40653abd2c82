import NIOCore
public import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

extension StreamDiffClient {
  /// Time after which a write is given up as *unknown*. It is below the time for which an expired session is remembered,
  /// so that a write in it is refused and not taken for a new one (`SessionExpiryPolicy.remembered`).
  static let writePatience = Duration.seconds(30)

  /// Time for a response to one attempt; then it is made again elsewhere. It allows 16 KiB/s for sending and replicating
  /// the request. Keepalive detects a server that makes no progress sooner.
  static func writeTimeout(bytes: Int) -> Duration { .seconds(5) + .seconds(bytes) / (16 << 10) }

  /// Writes a value exactly once, however often the request has to be sent: over a lost connection, or to another server.
  ///
  /// After the failure `.unknown`, read the key to find out whether the write was applied.
  /// - Returns: the log index that applied it.
  /// - Throws: `.unknown` where no server said in time whether it was applied.
  @discardableResult
  public func put(
    _ key: [UInt8], _ value: [UInt8], in keyspace: KeyspaceName = .default
  ) async throws(ClientFailure) -> LogIndex {
    try await put(key, value, expecting: .any, in: keyspace).index
  }

  /// Writes a value only if the key still holds `current`, like a compare-and-swap.
  /// - Parameter current: `nil` if the key must be absent.
  /// - Throws: a failure with the reason `.conflict` if the key holds something else; otherwise as `put` does.
  @discardableResult
  public func put(
    _ key: [UInt8], _ value: [UInt8], replacing current: [UInt8]?, in keyspace: KeyspaceName = .default
  ) async throws(ClientFailure) -> LogIndex {
    try await put(key, value, expecting: Self.expectation(of: key, holding: current), in: keyspace).index
  }

  static func expectation(of key: [UInt8], holding value: [UInt8]?) -> Expectation {
    guard let value else { return .absent }
    var hash = SHA256()
    return .digest(EntryDigest.of(key: key, value: value, using: &hash))
  }

  func put(
    _ key: [UInt8], _ value: [UInt8], expecting expectation: Expectation, ttl: TimeToLive? = nil,
    in keyspace: KeyspaceName
  ) async throws(ClientFailure) -> PutResponse {
    // A server that cannot store deadlines lacks `PutExpiring`, and so writes nothing.
    let method = ttl == nil ? "KeyValue/Put" : "KeyValue/PutExpiring"
    return try await write(method, isConditional: expectation != .any) { id in
      var request = PutRequest(
        keyspace: keyspace.description, key: key, value: value, expectation: expectation, session: id.session,
        ordinal: id.ordinal)
      request.ttl = ttl
      return request
    }
  }

  /// Deletes a key exactly once, like `put`.
  /// - Returns: the log index that applied it.
  @discardableResult
  public func delete(_ key: [UInt8], in keyspace: KeyspaceName = .default) async throws(ClientFailure)
    -> LogIndex
  {
    try await deletion(of: key, in: keyspace).index
  }

  /// Deletes a key only if it still holds `value`, as the owner of a lock does to release it.
  /// - Throws: a failure with the reason `.conflict` if the key is absent or holds something else; otherwise as `put` does.
  @discardableResult
  public func delete(_ key: [UInt8], ifValue value: [UInt8], in keyspace: KeyspaceName = .default)
    async throws(ClientFailure) -> LogIndex
  {
    try await deletion(of: key, expecting: Self.expectation(of: key, holding: value), in: keyspace).index
  }

  /// Deletes a key, and also tells whether the server has reported that the keyspace does not exist.
  package func deletion(of key: [UInt8], expecting expectation: Expectation = .any, in keyspace: KeyspaceName)
    async throws(ClientFailure) -> (index: LogIndex, lacksKeyspace: Bool)
  {
    let response: DeleteResponse = try await write("KeyValue/Delete", isConditional: expectation != .any) {
      id in
      DeleteRequest(
        keyspace: keyspace.description, key: key, expectation: expectation, session: id.session,
        ordinal: id.ordinal)
    }
    return (response.index, response.lacksKeyspace)
  }

  func write<Response: WireMessage>(
    _ method: String, isConditional: Bool = false, _ request: (WriteID) -> some WireMessage
  ) async throws(ClientFailure) -> Response {
    let end = ContinuousClock.now + Self.writePatience
    var id = writes.take()
    /// The failure of an attempt that may have been applied all the same.
    var doubt: RPCError?
    do {
      let bytes = try await connection.run(until: end, classify: Self.failure) { rpc in
        do throws(RPCError) {
          let message = request(id).encode()
          var timeout = rpc.timeout(allowing: Self.writeTimeout(bytes: message.readableBytes))
          // A repeated write has to arrive while the server still remembers its session.
          if doubt != nil { timeout = min(timeout, end + Self.writePatience - .now) }
          return try await rpc.unary(Self.path(method), message, timeout: timeout)
        } catch {
          switch WriteAttempt(error) {
          case .refused where isConditional && error.status.code == .aborted && error.sessionEnd == nil:
            // The session records a conflict, so this is the outcome of every earlier attempt too.
            doubt = nil
            writes.decided(id)
            throw ClientFailure(.failed, printable(error.status.message.utf8), reason: .conflict)
          case .refused where doubt == nil:
            // The session is not reused: a refusal may not have consumed the ordinal, and a gap would fail later writes.
            throw ClientFailure(error)
          case .refused: throw Self.unknown(error)  // an earlier attempt may have been applied
          case .expired where doubt == nil: id = WriteSessions.new()
          case .expired: throw Self.unknown(error)
          case .unsure: doubt = error
          case .notSent: break
          }
          throw error
        }
      }
      let response: Response
      do { response = try Response(decoding: bytes) } catch {
        throw Self.unknown("the response cannot be read: \(error)")
      }
      writes.decided(id)
      return response
    } catch {
      let failure = ClientFailure(error)
      throw failure.kind == .unknown ? failure : doubt.map(Self.unknown) ?? failure
    }
  }

  /// Classifies an attempt of which `write` has not said that it was the last.
  private static func failure(_ error: any Error) -> ServerFailure? {
    guard error is RPCError else { return nil }
    let failure = ServerFailure(error)
    // A time limit is short here, and the server may only be slow.
    return failure == .silent ? .broken : failure ?? .broken
  }

  private static func unknown(_ error: RPCError) -> ClientFailure {
    let reason =
      switch error {
      case .unreachable(let reason), .lost(let reason): reason
      case .refused(let status), .status(let status, _):
        status.message.isEmpty ? "\(status)" : status.message
      }
    return unknown(reason)
  }

  private static func unknown(_ reason: String) -> ClientFailure {
    ClientFailure(.unknown, "whether it was applied is unknown: \(reason)")
  }
}

/// Identifies a write to the server, however often it is sent.
struct WriteID: Sendable {
  var session: SessionID
  var ordinal: Ordinal
}

/// Sessions for a client's single writes. Each is used by one call at a time, and again by the next.
final class WriteSessions: Sendable {
  private let free = Mutex<[WriteID]>([])

  /// Returns what identifies the next write: the first of a new session when all others are in use.
  func take() -> WriteID {
    free.withLock { $0.popLast() } ?? Self.new()
  }

  static func new() -> WriteID { WriteID(session: .random(), ordinal: Ordinal(1)) }

  /// Notes that the outcome is known. (A write without a known outcome never returns its session.)
  func decided(_ id: WriteID) {
    free.withLock { $0.append(WriteID(session: id.session, ordinal: id.ordinal + 1)) }
  }
}

/// Tells what a failed attempt means for the write.
private enum WriteAttempt {
  /// The server has decided: it was not and will not be applied.
  case refused
  /// It was not applied, and another attempt may be.
  case notSent
  /// It may have been applied.
  case unsure
  /// The session is no longer known: this attempt was not applied.
  case expired

  init(_ error: RPCError) {
    switch error {
    case .unreachable: self = .notSent
    case .lost: self = .unsure
    case .refused: self = .refused
    case .status where error.leader != nil: self = .notSent
    case .status where error.forbidsRetry && error.isNotApplied: self = .refused
    case .status(let status, _):
      switch status.code {
      case .invalidArgument, .failedPrecondition, .aborted, .unimplemented, .permissionDenied,
        .unauthenticated, .notFound, .outOfRange, .alreadyExists:
        self = error.sessionEnd == .expired ? .expired : .refused
      default: self = error.isNotApplied ? .notSent : .unsure
      }
    }
  }
}
