import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Forwards a follower's calls to the leader, for clients that do not follow redirects or cannot reach the leader.
///
/// A forwarded call asks for a redirect itself, so it travels one hop at most. It is never sent again once the leader may
/// have received it.
///
/// A call that was forwarded to a frozen leader fails only after 5 s, even if a new leader exists sooner.
final class LeaderForwarding: Sendable {
  /// Request bytes of all unary calls in flight.
  private static let maximumBytes = 64 << 20
  private static let maximumCalls = 4000
  /// Scans in flight; further ones wait. Each has its own connection, so that a slow reader blocks no other call.
  private static let maximumScans = 16
  /// Relayed streams in flight. Each has its own connection, and holds at most a flow-control window in each direction.
  private static let maximumRelays: Int = 64
  /// How long a further stream waits for a place.
  private static let relayWait: Duration = .seconds(20)
  /// After so long, an attempt to connect goes on only while its target is still the leader.
  private static let leaderCheckDelay: Duration = .seconds(2)
  private static let leaderCheckInterval: Duration = .milliseconds(100)
  /// The request's fields that describe one hop.
  private static let hopFields: Set<String> = [
    Redirect.request.name, Redirect.relayField, Redirect.groupField, Caller.header, "traceparent",
    "tracestate", AddressSource.field, Redirect.avoidedGroupField, GroupStanding.field,
  ]
  /// The longest time that a unary call holds its place, also if its client has gone. A relayed call may set a later deadline.
  private static let maximumTime = Duration.seconds(120)

  private struct State {
    var connection: (to: Redirect, task: Task<RPCClient, any Error>)?
    var calls = 0
    var bytes = 0
  }

  private let dialer: Dialer
  private let bulk: BulkStreams
  private let currentLeader = SharedClosure<@Sendable () -> ServerAddress?>()
  private let state = Mutex(State())
  private let scans = AsyncCondition(0)
  private let relays: AsyncCondition<Int> = AsyncCondition(0)
  private let forwarded: Count = Count()

  init(dialer: Dialer, bulk: BulkStreams) {
    self.dialer = dialer
    self.bulk = bulk
  }

  /// Where to forward a call that failed here with `error`; `nil` if the client gets that error.
  static func target(after error: RPCError, _ metadata: Metadata) -> Redirect? {
    // versions.proto specifies a redirect for the read of a version.
    guard VersionRead(metadata) == nil else { return nil }
    guard let target = Redirect(error) else { return nil }
    let wantsRedirect = metadata[Redirect.request.name] == Redirect.request.value
    return wantsRedirect && !target.isRelayRequested(by: metadata) ? nil : target
  }

  func report(to report: inout StatusReport) {
    report.add(
      .counter("calls_forwarded", "Calls that this member has forwarded or relayed to the leader."),
      forwarded.value)
    report.add(
      .gauge("relayed_streams", "Streams that this member is relaying to the leader."), relays.withLock { $0 }
    )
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
    forwarded.add(1)
    Task {
      do {
        do {
          call.respond(try await send(call, path, to: target))
        } catch RPCError.unreachable {
          // The leader has not seen the call: the connection had closed while it was idle.
          call.respond(try await send(call, path, to: target))
        }
      } catch {
        let failure = Self.failure(error, at: target, call.metadata)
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
    try await Self.takePlace(in: scans, limit: Self.maximumScans)
    defer { scans.update { $0 -= 1 } }
    try await withCall(like: stream, to: target) { _, pages in
      // If the call has already ended, `next` throws the reason.
      try? await pages.sendLast(request)
      while let page = try await pages.next() {
        try await stream.reserveSpace(for: page.readableBytes)
        try await stream.send(page)
        onPage()
      }
    }
  }

  /// Passes messages both ways until the leader ends the call.
  func relay(_ stream: ServerStream, _ opening: ServerStream.Opening, to target: Redirect) async throws {
    let hasPlace = AsyncCondition(false)
    defer { if hasPlace.withLock({ $0 }) { relays.update { $0 -= 1 } } }
    try await withDeadline(.now + Self.relayWait) { [relays] in
      try await Self.takePlace(in: relays, limit: Self.maximumRelays)
      hasPlace.withLock { $0 = true }
    }
    guard hasPlace.withLock({ $0 }) else {
      let message =
        "this member relays \(Self.maximumRelays) streams to the leader, which is its limit: try again later"
      throw RPCError.status(GRPCStatus(.unavailable, message), trailers: RPCError.notApplied)
    }
    bulk.govern(responsesOf: stream)
    defer { stream.govern(by: nil) }
    try await withCall(like: stream, to: target) {
      bulk.steer($1.link, to: target.leader.description)
      let flow = bulk.flow(toMember: target.leader.description)
      try await StreamRelay(client: stream, opening: opening, connection: $0, leader: $1, flow: flow).run()
    }
  }

  private static func takePlace(in places: AsyncCondition<Int>, limit: Int) async throws {
    try await places.waitUnlessCancelled { running -> Void? in
      guard running < limit else { return nil }
      running += 1
      return ()
    }
  }

  /// Opens the same call at the leader, on a connection of its own.
  private func withCall(
    like stream: ServerStream, to target: Redirect, _ body: (RPCClient, ClientStream) async throws -> Void
  ) async throws(RPCError) {
    forwarded.add(1)
    do {
      let leader = try await connect(to: target)
      defer { withExtendedLifetime(leader) {} }
      let call = try await leader.open(
        stream.path, metadata: metadata(stream.metadata, of: stream.caller),
        timeout: Self.timeLeft(until: stream.deadline))
      try await body(leader, call)
    } catch {
      throw Self.failure(error, at: target, stream.metadata)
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
      var timeout = try Self.timeLeft(until: call.deadline) ?? Self.maximumTime
      if call.metadata[Redirect.relayField] == nil { timeout = min(timeout, Self.maximumTime) }
      return try await leader.unary(
        path, call.request, metadata: metadata(call.metadata, of: call.caller), timeout: timeout)
    } catch {
      if case RPCError.status = error { throw error }
      state.withLock { if $0.connection?.task == connection { $0.connection = nil } }
      throw error
    }
  }

  /// Names the client, so that the leader applies the client's rights instead of this node's.
  private func metadata(_ received: Metadata, of caller: Caller) -> Metadata {
    let identity = dialer.tls == nil ? [] : caller.forwarded.fields
    return Metadata(fields: identity + received.fields.filter { !Self.hopFields.contains($0.name) })
  }

  func follow(_ replica: Replica) {
    currentLeader.set { [weak replica] in
      replica?.redirect.flatMap { Redirect(RPCError(mapping: $0)) }?.leader
    }
  }

  /// A distant leader gets the full timeout. One that has failed is given up as soon as the group has noticed that.
  func connect(to target: Redirect) async throws -> RPCClient {
    try await race(
      { try await self.dial(target) },
      { [currentLeader] in
        try await Task.sleep(for: Self.leaderCheckDelay)
        while currentLeader.current?() == target.leader {
          try await Task.sleep(for: Self.leaderCheckInterval)
        }
        throw RPCError.unreachable("\(target.leader) does not respond")
      })
  }

  private func dial(_ target: Redirect) async throws -> RPCClient {
    var limits = RPCLimits()
    limits.keepaliveInterval = .seconds(1)
    limits.keepaliveTimeout = .seconds(4)
    limits.concurrentCalls = .init(Int32.max)  // `maximumCalls` is the bound
    let leader = try await dialer.connect(to: target.leader, limits: limits, redials: true)
    // A call that a frozen leader's kernel has accepted would have an unknown outcome.
    await withTaskCancellationHandler {
      _ = await leader.untilGreeted(timeout: Dialer.connectTimeout)
    } onCancel: {
      leader.abort()
    }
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
  private static func failure(_ error: any Error, at target: Redirect, _ metadata: Metadata) -> RPCError {
    let message = "forwarding to the leader at \(target.leader) failed: \(error)"
    // Waiting does not help against a bad certificate. The redirect lets the client report its own refusal of it.
    if error is TLSError, target.isRelayRequested(by: metadata) {
      var redirect = ReplicaError(.notLeader, message)
      (redirect.leader, redirect.group) = (target.leader.description, target.group)
      return RPCError(mapping: redirect)
    }
    if let error = error as? RPCError {
      if case .lost = error { return RPCError(.unavailable, "\(message); the outcome is unknown") }
      if case .status = error, Redirect(error) == nil { return error }
    }
    return .status(GRPCStatus(.unavailable, message), trailers: RPCError.notApplied)
  }
}

extension Replica {
  /// The redirect to another member that leads. It waits neither for this replica's disk nor for its repair.
  var redirect: ReplicaError? { refusalToLead.flatMap { $0.code == .notLeader ? $0 : nil } }

  /// Refuses a call that another group redirected or forwarded to this address.
  /// - Parameter authority: the address that the caller has dialed; `nil` once `AddressSource` has checked it.
  func refusal(ofCallWith metadata: Metadata, to authority: String? = nil, fence: GroupFence?) -> RPCError? {
    guard let wanted = metadata[Redirect.groupField] else { return nil }
    let own = members.map { "\($0.group)" }
    guard wanted != own, !continuesSingleServer(wanted) else { return nil }
    // Members never ask for addresses, so those of a lost group stay shut out.
    let isFromClient = metadata[AddressSource.field] != nil || metadata[GroupStanding.field] != nil
    let isAvoided = metadata[Redirect.avoidedGroupField] == own
    let continues =
      continuesLostGroup(wanted, at: authority) || fence?.supersedes(wanted, at: authority) == true
    if isFromClient, !isAvoided, continues { return nil }
    let message =
      "the call is for group \(printable(wanted.utf8.prefix(64))), but this address belongs to "
      + "\(own.map { "group \($0)" } ?? "a single server"): check the addresses in `streamdiff member list`"
    return .status(GRPCStatus(.unavailable, message, reason: .otherGroup), trailers: RPCError.notApplied)
  }

  /// Clients look for a forced survivor at its former address. At any other address it may be a copy in a drill.
  private func continuesLostGroup(_ id: String, at authority: String?) -> Bool {
    guard let former = formerMemberships.last(where: { $0.group.description == id }) else { return false }
    guard let authority else { return true }
    return ServerAddress(authority.lowercased()) == ServerAddress(former.address.lowercased())
  }

  /// Clients know a single server by the id of its directory, and may have missed that it has grown into a group.
  private func continuesSingleServer(_ id: String) -> Bool {
    guard let members else { return watches.directoryID.withLock { $0 }?.description == id }
    return members.members.contains { $0.directory.description == id }
  }
}
