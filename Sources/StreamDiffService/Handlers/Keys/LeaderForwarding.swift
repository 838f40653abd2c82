import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Forwards a follower's KeyValue calls to the leader, for clients that do not follow redirects.
///
/// A forwarded call asks for a redirect itself, so it travels one hop at most. It is never sent again once the leader may
/// have received it.
final class LeaderForwarding: Sendable {
  /// Request bytes of all unary calls in flight.
  private static let maximumBytes = 64 << 20
  private static let maximumCalls = 4000
  /// Scans in flight; further ones wait. Each has its own connection, so that a slow reader blocks no other call.
  private static let maximumScans = 16
  /// The longest time that a unary call holds its place, also if its client has gone.
  private static let maximumTime = Duration.seconds(120)

  private struct State {
    var connection: (to: Redirect, task: Task<RPCClient, any Error>)?
    var calls = 0
    var bytes = 0
  }

  private let dialer: Dialer
  private let state = Mutex(State())
  private let scans = AsyncCondition(0)

  init(dialer: Dialer) { self.dialer = dialer }

  /// Where to forward a call that failed here with `error`; `nil` if the client gets that error.
  static func target(after error: RPCError, _ metadata: Metadata) -> Redirect? {
    // A leader of an older release would ignore the version, and serve the newest one.
    guard VersionRead(metadata) == nil else { return nil }
    return metadata[Redirect.request.name] == Redirect.request.value ? nil : Redirect(error)
  }

  func forward(_ call: UnaryCall, _ path: String, to target: Redirect) {
    let bytes = call.request.readableBytes
    let isAdmitted = state.withLock { state in
      guard state.calls < Self.maximumCalls, state.bytes + bytes <= Self.maximumBytes else { return false }
      state.calls += 1
      state.bytes += bytes
      return true
    }
    guard isAdmitted else {
      let status = GRPCStatus(
        .resourceExhausted, "too many calls are waiting for the leader: try again later")
      return call.fail(status, trailers: RPCError.notApplied)
    }
    Task {
      do {
        do {
          call.respond(try await send(call, path, to: target))
        } catch RPCError.unreachable {
          // The leader has not seen the call: the connection had closed while it was idle.
          call.respond(try await send(call, path, to: target))
        }
      } catch {
        let failure = Self.failure(error, at: target)
        call.fail(failure.status, trailers: failure.trailers)
      }
      state.withLock { state in
        state.calls -= 1
        state.bytes -= bytes
      }
    }
  }

  /// Relays the pages of a scan, calling `onPage` after each.
  func forward(_ stream: ServerStream, request: ByteBuffer, to target: Redirect, onPage: () -> Void)
    async throws
  {
    try await scans.waitUnlessCancelled { running -> Void? in
      guard running < Self.maximumScans else { return nil }
      running += 1
      return ()
    }
    defer { scans.update { $0 -= 1 } }
    do {
      let leader = try await connect(to: target)
      defer { withExtendedLifetime(leader) {} }
      let pages = try await leader.open(
        stream.path, metadata: metadata(for: stream.caller), timeout: Self.timeLeft(until: stream.deadline))
      // If the call has already ended, `next` throws the reason.
      try? await pages.sendLast(request)
      while let page = try await pages.next() {
        try await stream.reserveSpace(for: page.readableBytes)
        try await stream.send(page)
        onPage()
      }
    } catch {
      throw Self.failure(error, at: target)
    }
  }

  private func send(_ call: UnaryCall, _ path: String, to target: Redirect) async throws -> ByteBuffer {
    let connection = state.withLock { state in
      if let current = state.connection, current.to == target { return current.task }
      let task = Task { try await self.connect(to: target) }
      state.connection = (target, task)
      return task
    }
    do {
      let leader = try await connection.value
      let timeout = min(try Self.timeLeft(until: call.deadline) ?? Self.maximumTime, Self.maximumTime)
      return try await leader.unary(
        path, call.request, metadata: metadata(for: call.caller), timeout: timeout)
    } catch {
      if case RPCError.status = error { throw error }
      state.withLock { if $0.connection?.task == connection { $0.connection = nil } }
      throw error
    }
  }

  /// Names the client, so that the leader applies the client's rights instead of this node's.
  private func metadata(for caller: Caller) -> Metadata { dialer.tls == nil ? Metadata() : caller.forwarded }

  private func connect(to target: Redirect) async throws -> RPCClient {
    var limits = RPCLimits()
    limits.keepaliveInterval = .seconds(1)
    limits.keepaliveTimeout = .seconds(4)
    limits.concurrentCalls = .init(Int32.max)  // `maximumCalls` is the bound
    let leader = try await dialer.connect(to: target.leader, limits: limits, timeout: .seconds(2))
    leader.attach(target.metadata)
    return leader
  }

  private static func timeLeft(until deadline: NIODeadline?) throws(RPCError) -> Duration? {
    guard let deadline else { return nil }
    let left = (deadline - .now()).nanoseconds
    guard left > 0 else { throw RPCError(.deadlineExceeded, "the deadline has passed") }
    return .nanoseconds(left)
  }

  /// The leader's own status, or UNAVAILABLE with whether the call may have taken effect.
  private static func failure(_ error: any Error, at target: Redirect) -> RPCError {
    let message = "forwarding to the leader at \(target.leader) failed: \(error)"
    if let error = error as? RPCError {
      if case .lost = error { return RPCError(.unavailable, "\(message); the outcome is unknown") }
      if error.status.code == .unimplemented {
        return RPCError(
          .unimplemented,
          "the leader at \(target.leader) runs an older release (\(error.status.message)): upgrade all members"
        )
      }
      if case .status = error, Redirect(error) == nil { return error }
    }
    return .status(GRPCStatus(.unavailable, message), trailers: RPCError.notApplied)
  }
}

extension Replica {
  /// The redirect to another member that leads. It waits neither for this replica's disk nor for its repair.
  var redirect: ReplicaError? { refusalToLead.flatMap { $0.code == .notLeader ? $0 : nil } }

  /// Refuses a call that another group redirected or forwarded to this address.
  func refusal(ofCallWith metadata: Metadata) -> RPCError? {
    guard let wanted = metadata[Redirect.groupField] else { return nil }
    let own = members.map { "\($0.group)" }
    guard wanted != own else { return nil }
    let message =
      "the call is for group \(printable(wanted.utf8.prefix(64))), but this address belongs to "
      + "\(own.map { "group \($0)" } ?? "a single server"): check the addresses in `streamdiff member list`"
    return .status(GRPCStatus(.unavailable, message), trailers: RPCError.notApplied)
  }
}
