import NIOCore
import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// An authenticated connection to one member of etcd.
final class EtcdConnection: StoreConnection {
  let rpc: RPCClient
  let member: Int
  private let hasFailed = Atomic(false)

  init(_ rpc: RPCClient, member: Int) {
    self.rpc = rpc
    self.member = member
  }

  var isUsable: Bool { !hasFailed.load(ordering: .relaxed) }
  func retire() { hasFailed.store(true, ordering: .relaxed) }
}

/// Sends requests to etcd. It moves to the next member after a failure, and renews an expired token.
final class EtcdClient: Sendable {
  /// A read's request or response exceeded a message limit. Fewer keys may fit.
  struct TooLarge: Error, CustomStringConvertible {
    var description: String { "an entry of etcd exceeds the message limit of \(messageBytes >> 20) MiB" }
  }

  private static let messageBytes = 24 << 20

  let dialer: StoreDialer
  private let shared = SharedConnection<EtcdConnection>()
  private let preferredMember = Atomic(0)
  private let failedRequests = Atomic(0)

  init(_ dialer: StoreDialer) { self.dialer = dialer }

  /// Rises before a connection is replaced, unless only its token has expired.
  var interruptions: Int { failedRequests.load(ordering: .acquiring) }

  func close() { shared.close() }

  /// Repeats a write only if it certainly had no effect.
  func call<Response>(
    _ method: String, _ request: ByteBuffer, isWrite: Bool, decode: (ByteBuffer) throws -> Response
  ) async throws -> Response {
    var retries = dialer.address.endpoints.count
    while true {
      let connection = try await shared.get { try await self.connect() }
      do {
        return try decode(
          await connection.rpc.unary("/etcdserverpb.\(method)", request, timeout: dialer.timeout))
      } catch let error as RPCError {
        let status = error.status
        let isOversized = status.code == .resourceExhausted && !status.message.hasPrefix("etcdserver:")
        if !isWrite, isOversized { throw TooLarge() }
        let failure = explain(error, isWrite: isWrite)
        let isTokenStale =
          status.code == .unauthenticated || Self.staleToken.contains { status.message.contains($0) }
        guard !Task.isCancelled, isTokenStale || [.unavailable, .unknownOutcome].contains(failure.code) else {
          throw failure
        }
        if !isTokenStale { failedRequests.add(1, ordering: .releasing) }
        connection.retire()
        preferredMember.store(connection.member + 1, ordering: .relaxed)
        guard retries > 0, failure.code != .unknownOutcome, status.code != .deadlineExceeded else {
          throw failure
        }
        retries -= 1
      } catch {
        throw StoreError(isWrite ? .unknownOutcome : .unavailable, "\(dialer.address): \(error)")
      }
    }
  }

  /// Opens a new connection to the first member that accepts it. A wrong certificate or another program on one
  /// member's port says nothing about the others.
  /// - Throws: a refusal in preference to a member that was unreachable.
  func connect() async throws -> EtcdConnection {
    let endpoints = dialer.address.endpoints
    let first = preferredMember.load(ordering: .relaxed)
    var failure: StoreError?
    for member in endpoints.indices.map({ ($0 + first) % endpoints.count }) {
      do {
        let rpc = try await dialer.dial(endpoints[member]) { try await open(endpoints[member], tls: $0) }
        preferredMember.store(member, ordering: .relaxed)
        return EtcdConnection(rpc, member: member)
      } catch let error as StoreError {
        if failure == nil || failure?.code == .unavailable { failure = error }
      }
    }
    throw failure ?? .closed
  }

  private func open(_ endpoint: ServerAddress, tls: ForeignTLS?) async throws -> RPCClient {
    var limits = RPCLimits()
    limits.messageBytes = Self.messageBytes
    let rpc = try await RPCClient.connect(
      host: endpoint.host, port: endpoint.port, foreign: tls, limits: limits,
      connectTimeout: dialer.connectTimeout)
    // With this header a member that has lost its leader fails calls and ends watches, instead of staying silent.
    var metadata = Metadata(fields: [HeaderField("hasleader", "true")])
    do {
      if let password = dialer.login.password {
        let request = EtcdAuthentication.encode(user: dialer.login.user ?? "root", password: password)
        let response = try await rpc.unary(
          "/etcdserverpb.Auth/Authenticate", request, timeout: dialer.connectTimeout)
        try metadata.add("token", EtcdResponse.text(response))
      } else {
        _ = try await rpc.unary(
          "/etcdserverpb.Maintenance/Status", ByteBuffer(), timeout: dialer.connectTimeout)
      }
    } catch let error as RPCError {
      // Newer versions reserve Status for root. Its refusal still proves that this is etcd.
      let isHarmless =
        error.status.message.contains("authentication is not enabled")
        || error.status.code == .permissionDenied
      guard isHarmless else { throw explain(error, isWrite: false) }
    }
    rpc.attach(metadata)
    return rpc
  }

  /// The second message means that authentication was enabled after the connection was opened.
  private static let staleToken = [
    "revision of auth store is old", "user name is empty", "revision in header is old",
  ]

  func explain(_ error: RPCError, isWrite: Bool) -> StoreError {
    let message = printable(error.status.message.utf8)
    let detail = "\(dialer.address): \(message)"
    if case .unreachable = error { return StoreError(.unavailable, detail) }
    if (Self.staleToken + ["authentication failed"]).contains(where: { message.contains($0) }) {
      return dialer.denial(message)
    }
    switch error.status.code {
    case .unauthenticated, .permissionDenied: return dialer.denial(message)
    case .outOfRange:
      return StoreError(.gap, "\(dialer.address) was compacted or restored while it was being read")
    case .resourceExhausted where message.contains("space exceeded"):
      return StoreError(.full, "\(detail); compact and defragment it, then run `etcdctl alarm disarm`")
    case .unimplemented: return StoreError(.unsuitable, "\(dialer.address) does not serve etcd's v3 API")
    case .invalidArgument:
      return StoreError(
        .unsuitable, "\(detail); --max-txn-ops and --max-request-bytes must not be below their defaults")
    default: return StoreError(isWrite ? .unknownOutcome : .unavailable, detail)
    }
  }
}
