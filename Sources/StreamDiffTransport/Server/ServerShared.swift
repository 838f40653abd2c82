import Logging
public import NIOCore
import StreamDiffCore
import Synchronization

/// What the connections of a server have in common.
final class ServerShared: Sendable {
  enum Admission {
    case admitted
    /// All places for clients are taken: only calls of reserved methods may come.
    case reserved
    case draining, full, overfull
  }

  private struct State {
    var connections:
      [ObjectIdentifier: (connection: NIOLoopBound<ServerConnection>, activity: ConnectionActivity)] = [:]
    /// Open and not in the table: refused or evicted ones that still take their last output.
    var lingering = 0
    var isDraining = false
    var controlConnections = 0
    /// The connection at which the next search for one to evict begins.
    var searchStart: ObjectIdentifier?

    /// Searches a bounded part of the table, because a full server does so for every new connection.
    mutating func evictionCandidate(idleGrace: TimeAmount) -> ObjectIdentifier? {
      let start = searchStart.flatMap { connections.index(forKey: $0) } ?? connections.startIndex
      let part = [connections[start...], connections[..<start]].joined().prefix(2048).map {
        (id: $0.key, activity: $0.value.activity)
      }
      searchStart = part.last?.id
      return ConnectionActivity.evictionCandidate(among: part, idleGrace: idleGrace, now: .now())
    }
  }

  private let methods: Mutex<RPCRouter>
  /// `nil` for a server without certificates.
  let access: AccessControl?
  let limits: RPCLimits
  let logger: Logger
  let counters = RPCCounters()
  /// Connections and handlers of streaming calls.
  let open = DrainGroup()
  let load = ServerLoad()
  let retryPacer = Mutex(RetryPacer())
  /// Called when a connection opens and when it closes.
  typealias OnConnection = @Sendable (_ peer: String, _ isOpen: Bool) -> Void
  let onConnection: OnConnection
  private let queues: [ObjectIdentifier: EventLoopQueue]
  private let state = Mutex(State())

  init(
    router: RPCRouter, access: AccessControl?, limits: RPCLimits, logger: Logger, group: any EventLoopGroup,
    onConnection: @escaping OnConnection
  ) {
    self.onConnection = onConnection
    methods = Mutex(router)
    self.access = access
    self.limits = limits
    self.logger = logger
    let loops = Array(group.makeIterator()) + [ControlLane.loop]
    queues = Dictionary(uniqueKeysWithValues: loops.map { (ObjectIdentifier($0), EventLoopQueue(for: $0)) })
  }

  var router: RPCRouter { methods.withLock { $0 } }

  var connections: [NIOLoopBound<ServerConnection>] {
    state.withLock { $0.connections.values.map(\.connection) }
  }

  var loops: [any EventLoop] { queues.values.map(\.loop) }

  func replace(_ router: RPCRouter) { methods.withLock { $0 = router } }

  /// There is one queue for each loop: responses on all of its connections share a wake-up.
  func queue(for loop: any EventLoop) -> EventLoopQueue {
    guard let queue = queues[ObjectIdentifier(loop)] else {
      preconditionFailure("\(loop) is not of the server's group")
    }
    return queue
  }

  /// Makes an accepted channel a connection of this server. Call it on the channel's loop.
  func addHandlers(to channel: any Channel, isControl: Bool) throws {
    let handler = try ServerConnection(
      shared: self, queue: queue(for: channel.eventLoop), isControl: isControl)
    if let access {
      try channel.pipeline.syncOperations.addHandler(TLSAcceptor(access.credentials, for: handler))
    }
    try channel.pipeline.syncOperations.addHandler(handler)
  }

  var controlConnections: Int { state.withLock { $0.controlConnections } }

  /// Anybody can send the mark of a control connection, so their number is limited.
  func reserveControlSlot() -> Bool {
    state.withLock { state in
      guard !state.isDraining, state.controlConnections < limits.reservedConnections else { return false }
      state.controlConnections += 1
      return true
    }
  }

  func releaseControlSlot() { state.withLock { $0.controlConnections -= 1 } }

  /// Whether responses wait to be read on so many connections that handlers should not add more.
  var isSendSpaceScarce: Bool { load.total.unsent > limits.serverSendBytes / 2 }

  /// Admits a connection, if need be by evicting another.
  func admit(_ connection: NIOLoopBound<ServerConnection>, _ activity: ConnectionActivity) -> Admission {
    counters.connectionOpened()
    let id = ObjectIdentifier(connection.value)
    let isControl = connection.value.isControl
    let (admission, evicted): (Admission, NIOLoopBound<ServerConnection>?) = state.withLock { state in
      if isControl, !state.isDraining {
        state.connections[id] = (connection, activity)
        return (.reserved, nil)
      }
      if state.isDraining || state.connections.count < limits.connections {
        if !state.isDraining { state.connections[id] = (connection, activity) }
        return (state.isDraining ? refuse(&state, .draining) : .admitted, nil)
      }
      let candidate = state.evictionCandidate(idleGrace: limits.idleGrace)
      guard let candidate, let evicted = state.connections.removeValue(forKey: candidate) else {
        guard !router.reserved.isEmpty,
          state.connections.count < limits.connections + limits.reservedConnections
        else { return (refuse(&state, .full), nil) }
        state.connections[id] = (connection, activity)
        return (.reserved, nil)
      }
      state.lingering += 1
      state.connections[id] = (connection, activity)
      return (.admitted, evicted.connection)
    }
    if let evicted {
      counters.connectionEvicted()
      queue(for: evicted.eventLoop).post { evicted.value.evict() }
    }
    return admission
  }

  private func refuse(_ state: inout sending State, _ admission: Admission) -> Admission {
    state.lingering += 1
    return state.lingering > limits.lingeringConnections ? .overfull : admission
  }

  /// Called once for each connection that asked to be admitted, when it is closed.
  func closed(_ connection: ServerConnection) {
    let id = ObjectIdentifier(connection)
    state.withLock { state in
      if state.connections.removeValue(forKey: id) == nil { state.lingering -= 1 }
    }
    counters.connectionClosed()
  }

  /// Begins the drain: no connection is admitted any more, and each is drained.
  func drain() {
    forEach { $0.drain() }
    open.beginDraining()
  }

  func abort() { forEach { $0.abort() } }

  /// Runs `body` for each connection on its loop. No connection is admitted any more.
  private func forEach(_ body: @escaping @Sendable (ServerConnection) -> Void) {
    let connections = state.withLock { state in
      state.isDraining = true
      return state.connections.values.map(\.connection)
    }
    for connection in connections {
      queue(for: connection.eventLoop).post { body(connection.value) }
    }
  }
}

/// Sums what the connections of a server hold. Each reports its own usage at the end of a batch.
final class ServerLoad: Sendable {
  private let held = Atomic<Int>(0)
  private let unsent = Atomic<Int>(0)
  private let calls = Atomic<Int>(0)

  /// What a connection holds, or all of them together.
  struct Usage: Hashable, Sendable {
    /// Bytes received and not taken.
    var held = 0
    /// Bytes queued and not sent.
    var unsent = 0
    var calls = 0
  }

  var total: Usage {
    Usage(
      held: held.load(ordering: .relaxed), unsent: unsent.load(ordering: .relaxed),
      calls: calls.load(ordering: .relaxed))
  }

  /// Replaces a connection's usage `before` by `now`.
  func report(_ now: Usage, before: Usage) {
    if now.held != before.held { held.add(now.held - before.held, ordering: .relaxed) }
    if now.unsent != before.unsent { unsent.add(now.unsent - before.unsent, ordering: .relaxed) }
    if now.calls != before.calls { calls.add(now.calls - before.calls, ordering: .relaxed) }
  }
}

/// Shows other loops what a connection does, so that they can choose one to close when there are too many.
public final class ConnectionActivity: Sendable {
  public enum Stage: UInt8, Sendable {
    /// The peer has not shown yet that it speaks HTTP/2.
    case silent
    case idle
    case busy
  }

  private let stage: Atomic<UInt8>
  private let since: Atomic<UInt64>

  public init(_ stage: Stage = .silent, now: NIODeadline) {
    self.stage = Atomic(stage.rawValue)
    since = Atomic(now.uptimeNanoseconds)
  }

  /// Called on the connection's loop alone.
  public func become(_ new: Stage, now: NIODeadline) {
    guard stage.load(ordering: .relaxed) != new.rawValue else { return }
    since.store(now.uptimeNanoseconds, ordering: .relaxed)
    // Publishes `since`. With the earlier time, a connection that has just become idle would lose its grace.
    stage.store(new.rawValue, ordering: .releasing)
  }

  /// The connection to close for a new one: the oldest silent one; else the one without calls for the longest time, and
  /// for `idleGrace` at least; never one with a call.
  public static func evictionCandidate<ID>(
    among connections: some Sequence<(id: ID, activity: ConnectionActivity)>, idleGrace: TimeAmount,
    now: NIODeadline
  ) -> ID? {
    var oldest: (id: ID, stage: UInt8, since: UInt64)?
    for (id, activity) in connections {
      let stage = activity.stage.load(ordering: .acquiring)
      let since = activity.since.load(ordering: .relaxed)
      guard stage != Stage.busy.rawValue else { continue }
      if stage == Stage.idle.rawValue, now < .uptimeNanoseconds(since) + idleGrace { continue }
      if let oldest, (oldest.stage, oldest.since) <= (stage, since) { continue }
      oldest = (id, stage, since)
    }
    return oldest?.id
  }
}

/// Keeps what a draining server has to wait for, and tells tasks when the drain begins and when nothing is open.
final class DrainGroup: Sendable {
  /// Proof of having entered, to be given back once.
  struct Ticket: Hashable, Sendable { fileprivate let number: UInt64 }

  private struct State {
    var names: [UInt64: String] = [:]
    var lastNumber: UInt64 = 0
    var hasGivenUp = false
  }

  private struct Drain {
    var hasBegun = false
    var listeners: [UInt64: @Sendable () -> Void] = [:]
    var lastListener: UInt64 = 0
  }

  private let state = AsyncCondition(State())
  /// Nearly every streaming call waits for the drain. One `AsyncCondition` would visit all of them for each new one.
  private let drain = Mutex(Drain())

  /// Names of what is open, in the order in which it was opened.
  var names: [String] { state.withLock { $0.names.sorted { $0.key < $1.key }.map(\.value) } }

  func enter(_ name: String) -> Ticket {
    state.withLock { state in
      state.lastNumber += 1
      state.names[state.lastNumber] = name
      return Ticket(number: state.lastNumber)
    }
  }

  func leave(_ ticket: Ticket) {
    let isLast = state.withLock { state in
      let name = state.names.removeValue(forKey: ticket.number)
      precondition(name != nil, "left more often than entered")
      return state.names.isEmpty
    }
    if isLast { state.update { _ in } }
  }

  func beginDraining() {
    let listeners = drain.withLock { drain in
      drain.hasBegun = true
      return exchange(&drain.listeners, with: [:])
    }
    for listener in listeners.values { listener() }
  }

  /// Ends the wait for what is still open.
  func giveUp() { state.update { $0.hasGivenUp = true } }

  func untilEmpty() async { await state.wait { $0.names.isEmpty || $0.hasGivenUp ? () : nil } }

  /// Calls `body` when the drain begins, or at once if it has begun.
  /// - Returns: the number for `removeListener`.
  func whenDraining(_ body: @escaping @Sendable () -> Void) -> UInt64 {
    let (number, hasBegun) = drain.withLock { drain in
      drain.lastListener += 1
      if !drain.hasBegun { drain.listeners[drain.lastListener] = body }
      return (drain.lastListener, drain.hasBegun)
    }
    if hasBegun { body() }
    return number
  }

  func removeListener(_ number: UInt64) { _ = drain.withLock { $0.listeners.removeValue(forKey: number) } }

  /// Returns when the drain begins, or at once if it has begun.
  func untilDraining() async throws(CancellationError) {
    let hasBegun = AsyncCondition(false)
    let listener = whenDraining { hasBegun.update { $0 = true } }
    defer { removeListener(listener) }
    try await hasBegun.waitUnlessCancelled { $0 ? () : nil }
    if Task.isCancelled { throw CancellationError() }
  }
}

extension SocketAddress {
  /// `host:port`, with an IPv6 address in brackets.
  var hostAndPort: String {
    guard let host = ipAddress, let port else { return description }
    return host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)"
  }
}
