import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// What a client tells while it works, for a person who waits.
public enum ClientNotice: Sendable {
  /// An attempt failed, and another follows after a wait.
  case retrying(ClientFailure)
  /// Calls are cut every time after about so many bytes: a proxy may limit the size of requests.
  case cut(after: UInt64)
}

/// A client's connection to one server of a list, or to the leader that one of them names. Every operation of a client
/// runs in `run`, which replaces a connection that fails, as `Failover` decides.
package final class FailoverConnection: Sendable {
  /// The connection that one attempt uses, and the socket bytes it had carried before.
  private struct Attempt {
    let rpc: RPCClient
    let server: ServerAddress
    /// Whether the connection was made for this attempt.
    var isNew: Bool = false
    private let sent: UInt64
    private let received: UInt64

    init(_ rpc: RPCClient, _ server: ServerAddress) {
      (self.rpc, self.server, sent, received) = (rpc, server, rpc.bytesSent, rpc.bytesReceived)
    }

    var bytesSent: UInt64 { rpc.bytesSent - sent }
    var hasReceived: Bool { rpc.bytesReceived > received }
  }

  private struct State {
    /// `nil` before the first connection, and after one that broke.
    var rpc: RPCClient?
    /// How many connections have been made.
    var connections: Int = 0
    /// The server in use, or the last that was.
    var server: ServerAddress
    /// Whether the connection to `server` has failed.
    var hasFailed: Bool = false
    /// The latest redirect that was followed.
    var redirect: Redirect?
    var relays: RelayChoice<ServerAddress> = RelayChoice()
    /// The snapshot that all calls read, and the metadata that says so.
    var pin: (snapshot: SnapshotManifest, metadata: Metadata)?
    /// Whether a new connection waits until the server has accepted the client's certificate. That costs a round trip, and
    /// tells why a connection that did not wait has ended.
    var awaitsAcceptance: Bool = false
    /// Socket bytes of earlier connections.
    var sent: UInt64 = 0
    var received: UInt64 = 0

    /// Returns the connection in use, unless it `failed` and is not to `server`, which is wanted now.
    func open(to server: ServerAddress, after failed: RPCClient?) -> Attempt? {
      guard let rpc, rpc !== failed || self.server == server else { return nil }
      return Attempt(rpc, self.server)
    }

    /// Lets go of the connection in use. It closes when its last call has ended.
    @discardableResult
    mutating func leave() -> RPCClient? {
      guard let rpc else { return nil }
      (sent, received) = (sent + rpc.bytesSent, received + rpc.bytesReceived)
      self.rpc = nil
      return rpc
    }
  }

  /// A client with one address connects again after this time without a leader. A load balancer may then choose a member that
  /// has one.
  private static let redialInterval: Duration = .seconds(2)

  /// A client that finds only a superseded group makes the rounds up to this wait. A load balancer may choose the successor.
  private static let supersededPatience: Duration = .milliseconds(400)

  package let servers: [ServerAddress]
  /// `nil` unless `servers` are those of a token.
  package let addressBook: AddressBook?
  private let race: ConnectionRace
  package let dialer: Dialer
  let scope: ReadScope
  private let isPatient: Bool
  private let notify: @Sendable (ClientNotice) -> Void
  /// Shared with the connections that read a version on this one's socket.
  private let state: AsyncCondition<State>

  /// Nothing is connected before the first `run`.
  ///
  /// - Parameters:
  ///   - servers: at least one, in the order to try them.
  ///   - isPatient: whether operations are tried again after every server has failed once.
  /// - Throws: `.refused` for a server that is not allowed.
  init(
    _ servers: [ServerAddress], addressBook: AddressBook?, dialer: Dialer, isPatient: Bool,
    notify: @escaping @Sendable (ClientNotice) -> Void
  ) throws(ClientFailure) {
    (self.servers, self.isPatient, self.notify) = (servers, isPatient, notify)
    state = AsyncCondition(State(server: servers[0]))
    race = ConnectionRace { [state] in
      try await Self.dial(
        $0, with: dialer, hasAlternative: servers != [$0],
        awaitsAcceptance: state.withLock(\.awaitsAcceptance))
    }
    self.dialer = dialer
    self.addressBook = addressBook
    scope = .open
    for server in servers { try dialer.check(server) }
  }

  /// Makes calls that read a version, on the socket of `owner`. Only the owner closes it.
  init(_ scope: ReadScope, on owner: FailoverConnection) {
    (servers, isPatient, notify) = (owner.servers, owner.isPatient, owner.notify)
    (race, dialer, state) = (owner.race, owner.dialer, owner.state)
    addressBook = owner.addressBook
    self.scope = scope
  }

  package convenience init(reading version: VersionPin, on owner: FailoverConnection) {
    self.init(.pinned(version), on: owner)
  }

  /// Socket bytes of all connections so far.
  var bytesSent: UInt64 { state.withLock { $0.sent + ($0.rpc?.bytesSent ?? 0) } }
  var bytesReceived: UInt64 { state.withLock { $0.received + ($0.rpc?.bytesReceived ?? 0) } }

  /// The server in use, or the last that was.
  var server: ServerAddress { state.withLock { $0.server } }

  /// The connection in use, which may have broken since the last call.
  package var current: RPCClient? { state.withLock { $0.rpc } }

  /// Waits until more than `count` connections have been made, and returns their number.
  package func waitForConnection(after count: Int) async throws -> Int {
    try await state.waitUnlessCancelled { $0.connections > count ? $0.connections : nil }
  }

  /// Adds the socket bytes of a sibling that has finished its work.
  func addTraffic(of sibling: FailoverConnection) {
    let (sent, received) = (sibling.bytesSent, sibling.bytesReceived)
    state.withLock { ($0.sent, $0.received) = ($0.sent + sent, $0.received + received) }
  }

  /// Whether the caller has named one server, and no redirect has led away from it.
  var isAtOnlyServer: Bool { servers == [state.withLock { $0.server }] }

  /// Another connection to the same servers.
  func sibling(isPatient: Bool = true) throws(ClientFailure)
    -> FailoverConnection
  {
    try FailoverConnection(
      servers, addressBook: addressBook, dialer: dialer, isPatient: isPatient && self.isPatient,
      notify: notify)
  }

  package var snapshot: SnapshotManifest? { state.withLock { $0.pin?.snapshot } }

  /// Makes all later calls read a snapshot. Only the server that granted the lease accepts them.
  func pin(_ snapshot: SnapshotManifest, _ metadata: Metadata) {
    state.withLock { state in
      // The lease may be the leader's.
      let relay = state.relays.wasUsed ? [Redirect.relayToAny] : []
      state.pin = (snapshot, Metadata(fields: metadata.fields + relay))
      updateMetadata(state)
    }
  }

  /// Makes later calls read the present state again.
  func unpin() {
    state.withLock { state in
      state.pin = nil
      updateMetadata(state)
    }
  }

  /// Makes the next operation try another member first, unless the dialer's policy forbids its address.
  func move(to target: Redirect) {
    guard (try? dialer.check(target.leader)) != nil else { return }
    state.withLock { state in
      guard state.server != target.leader, !state.relays.unreachable.contains(target.leader) else { return }
      state.leave()
      state.server = target.leader
      state.hasFailed = false
      state.redirect = target
    }
  }

  func close() async {
    guard case .open = scope else { return }
    race.abandon()
    let rpc = state.withLock { $0.leave() }
    await rpc?.leave()
    await addressBook?.waitUntilSaved()
    await dialer.memory?.waitUntilSaved()
  }

  /// Makes attempts at an operation until one succeeds, another cannot help, or patience is over.
  ///
  /// - Parameters:
  ///   - isPatient: whether other attempts follow after every server has failed once.
  ///   - end: no attempt begins later.
  ///   - progress: any number that rises with what is done. Progress makes patience begin anew.
  ///   - classify: tells how an attempt failed; `nil` where another attempt cannot help.
  /// - Throws: why the attempts of the last round failed.
  package func run<Value>(
    isPatient: Bool = true, until end: ContinuousClock.Instant? = nil, progress: () -> UInt64 = { 0 },
    classify: (any Error) -> ServerFailure? = { ServerFailure($0) },
    _ body: (RPCClient) async throws -> Value
  ) async throws -> Value {
    var value: Value?
    try await repeatAttempts(isPatient: isPatient, until: end, progress: progress, classify: classify) {
      value = try await body($0)
    }
    guard let value else { preconditionFailure("an attempt succeeded without a result") }
    return value
  }

  /// The loop of `run`. It is not generic, so that the compiler optimizes it once and not for each type of result.
  private func repeatAttempts(
    isPatient: Bool, until end: ContinuousClock.Instant?, progress: () -> UInt64,
    classify: (any Error) -> ServerFailure?, _ body: (RPCClient) async throws -> Void
  ) async throws {
    let start = ContinuousClock.now
    var random = SystemRandomNumberGenerator()
    var failover = Failover(servers, isPatient: isPatient && self.isPatient)
    var server = state.withLock { state in
      if state.relays.wasUsed, state.relays.expire(now: .uptime) { updateMetadata(state) }
      let returnsToToken = state.hasFailed && addressBook != nil && !servers.contains(state.server)
      return returnsToToken && state.pin == nil ? servers[0] : state.server
    }
    var redirected: (by: ServerAddress, to: ServerAddress)?
    var relayed: Set<ServerAddress> = []
    var redialTime = start + Self.redialInterval
    var last: RPCClient?
    var round = RoundFailures()
    var cuts: CutSizes? = CutSizes()
    var hasBypassed = false
    var mayForget = true
    defer { if hasBypassed { race.abandon() } }
    while true {
      var attempt: Attempt?
      let pin = version
      do {
        let connected = try await connect(to: server, after: last, avoiding: round.superseded)
        if connected.server != server {
          hasBypassed = true
          failover.bypassed(server)
          // A firewall may drop packets silently. The last attempt of a round does not wait for the timeout.
          if failover.hasFollowedAllLeaders, !servers.contains(server) { requestRelay(to: server) }
        }
        (attempt, last, server) = (connected, connected.rpc, connected.server)
        if connected.isNew, redirected?.to != server, isFallback(server) {
          addressBook?.startProbing(with: dialer)
        }
        guess?.callBegins()
        guard let pin else { return try await body(connected.rpc) }
        return try await body(connected.rpc.adding(pin.fields(inSnapshot: snapshot != nil)))
      } catch var error {
        if pin == nil, case RPCError.status = error { guess?.unpinnedCallFailed() }
        if let rpc = attempt?.rpc, rpc.isRefused || rpc.isUnconfirmed && ServerFailure(error) == .broken {
          leave(rpc)
          state.withLock { $0.awaitsAcceptance = true }
          if let refusal = await rpc.refusal() {
            error = refusal
            attempt = nil
          } else if classify(error) != nil {
            continue
          }
        }
        // The next operation must not reach the same error page, if the address leads to the server by then.
        if case RPCError.refused = error, let attempt { leave(attempt.rpc) }
        let isNamedByGroup = redirected?.to == server || isChosenByGroup(server)
        let needsRelay =
          isNamedByGroup && Self.isOutOfReach(error, in: attempt) && relayed.insert(server).inserted
        if needsRelay {
          requestRelay(to: server)
          if let redirected { failover.retry(redirected.by) }
        }
        // One server with a bad certificate must not hide the others.
        var isUnusable = needsRelay || error is TLSError
        if case RPCError.status(let status, let trailers) = error, status.reason == .superseded {
          let successor = trailers[GroupStanding.successorField]
          if let successor, let known = dialer.memory?.known {
            addressBook?.learn(successor: successor, from: server, knowing: known)
          }
          let advice = successor == nil ? dialer.memory?.adviceOnRefusal : nil
          error = round.noteSuperseded(status, at: server, advice: advice)
          isUnusable = true
        } else if let addressBook, redirected?.to != server, isFallback(server),
          let obstacle = round.obstacle(
            error, atFallback: server, isConfirmed: addressBook.isConfirmed(server))
        {
          addressBook.noteRefusal(at: server, printable(obstacle.status.message.utf8))
          error = obstacle
          isUnusable = true
        }
        guard var failure = isUnusable ? .unreachable : classify(error) else {
          throw error
        }
        if let redirect = (error as? RPCError).flatMap(Redirect.init) {
          state.withLock { $0.redirect = redirect }
          redirected = (server, redirect.leader)
        }
        if failure == .unavailable, servers == [server], snapshot == nil, .now >= redialTime, let attempt {
          leave(attempt.rpc)
          redialTime = .now + Self.redialInterval
        }
        if failure == .broken, attempt?.hasReceived != true { failure = .unreachable }
        if let attempt, !failure.isResponse { leave(attempt.rpc) }
        if case RPCError.lost = error, let attempt, let size = cuts?.cut(after: attempt.bytesSent) {
          cuts = nil  // once is enough
          notify(.cut(after: size))
        }
        let reason = round.add(error, failure, at: server)
        if failure.isResponse, let delay = (error as? RPCError)?.pushback { failover.pushedBack(by: delay) }
        failover.fallbacks = fallbacks
        let step = failover.failed(
          failure, at: server, progress: progress(), now: ContinuousClock.now - start, using: &random)
        if step.endsRound, round.reachesOnlySuperseded, mayForget, dialer.memory?.forgetSuccessors() == true {
          mayForget = false
          // A connection that has lost a race would still name the successor in its calls.
          race.abandon()
          server = round.superseded.first ?? server
          round = RoundFailures()
          failover = Failover(servers, isPatient: isPatient && self.isPatient)
          continue
        }
        guard case .connect(let next, let wait) = step, end.map({ .now + wait < $0 }) ?? true else {
          throw reason
        }
        server = next
        if wait > .zero {
          if round.hasOnlyRefusals || round.isAllSuperseded && wait > Self.supersededPatience { throw reason }
          notify(.retrying(ClientFailure(reason)))
          round = RoundFailures()
          try await Task.sleep(for: wait)
        }
      }
    }
  }

  /// Returns the connection in use, or a new one to `server` if that one `failed` and another server is wanted.
  private func connect(
    to server: ServerAddress, after failed: RPCClient?, avoiding avoided: Set<ServerAddress>
  ) async throws -> Attempt {
    if let open = state.withLock({ $0.open(to: server, after: failed) }) { return open }
    // A lease is valid on one server.
    let lessor = state.withLock { $0.pin == nil ? nil : $0.server }
    let others = lessor == nil ? servers.filter { $0 != server && !avoided.contains($0) } : []
    let winner = try await race.run(
      lessor ?? server, or: others, fallbacks: fallbacks.filter { $0 == server || !avoided.contains($0) },
      isReconnecting: state.withLock(\.hasFailed))
    return state.update { state in
      // Another call may have connected meanwhile.
      if let open = state.open(to: server, after: failed) { return open }
      state.leave()
      let group = requiredGroup(at: winner.server, state).flatMap { GroupID($0) }
      winner.rpc.attach(metadata(for: winner.server, state))
      addressBook?.listen(to: winner.rpc, at: winner.server, requiring: group)
      state.hasFailed = false
      state.rpc = winner.rpc
      state.connections += 1
      state.server = winner.server
      var attempt = Attempt(winner.rpc, winner.server)
      attempt.isNew = true
      return attempt
    }
  }

  /// Empty while calls read a snapshot, whose lease is valid on one server.
  private var fallbacks: [ServerAddress] { snapshot == nil ? addressBook?.fallbacks ?? [] : [] }

  private func isFallback(_ server: ServerAddress) -> Bool { fallbacks.contains(server) }

  /// Whether an earlier redirect has led to this server.
  private func isChosenByGroup(_ server: ServerAddress) -> Bool {
    guard isFallback(server) else { return !servers.contains(server) }
    return state.withLock { $0.redirect?.leader == server }
  }

  /// An address that the caller did not name is used only for the group that named it.
  private func requiredGroup(at server: ServerAddress, _ state: State) -> String? {
    if servers.contains(server), addressBook?.avoidedGroup == nil { return nil }
    return addressBook?.group?.description ?? state.redirect?.group
  }

  private func metadata(for server: ServerAddress, _ state: State) -> Metadata {
    var fields = [Redirect.request]
    if let group = requiredGroup(at: server, state) { fields.append(HeaderField(Redirect.groupField, group)) }
    // A server that takes no part in successions names its group only in its list of addresses.
    fields += addressBook?.fields ?? (dialer.memory?.known.hasForcing == true ? [AddressSource.request] : [])
    let relays = state.relays.unreachable.map { HeaderField(Redirect.relayField, $0.description) }
    return state.pin?.metadata ?? Metadata(fields: fields + relays)
  }

  private func updateMetadata(_ state: State) { state.rpc?.attach(metadata(for: state.server, state)) }

  private func requestRelay(to leader: ServerAddress) {
    state.withLock { state in
      state.relays.add(leader, now: .uptime)
      updateMetadata(state)
    }
  }

  /// Whether an address leads to no member of the group, or to one that this client may not talk to.
  private static func isOutOfReach(_ error: any Error, in attempt: Attempt?) -> Bool {
    guard let attempt else { return !Task.isCancelled }
    return switch error as? RPCError {
    case .refused: true
    case .unreachable, .lost: attempt.rpc.bytesReceived == 0
    case .status(let status, _): status.reason == .otherGroup
    case nil: false
    }
  }

  /// - Parameter hasAlternative: whether another server could take over.
  private static func dial(
    _ server: ServerAddress, with dialer: Dialer, hasAlternative: Bool, awaitsAcceptance: Bool
  ) async throws
    -> RPCClient
  {
    let limits = RPCLimits.ofClient(hasAlternative: hasAlternative)
    guard hasAlternative else {
      return try await dialer.connect(toOnly: server, limits: limits, awaitsAcceptance: awaitsAcceptance)
    }
    let rpc = try await dialer.connect(to: server, limits: limits, awaitsAcceptance: awaitsAcceptance)
    // A TLS handshake has shown already that the server is not frozen.
    if !rpc.usesTLS { await rpc.untilGreeted(timeout: .seconds(10)) }
    return rpc
  }

  private func leave(_ failed: RPCClient) {
    state.withLock { state in
      guard state.rpc === failed else { return }
      state.leave()
      state.hasFailed = true
    }
  }
}
