import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Sync sessions of a server: queues those beyond its limit, and lists the running ones for `Group.Status`.
///
/// No download is interrupted to make way for another. While sessions wait, only one that is idle is ended, and waiting
/// for a rate limit does not count as idle. A pull waits for its slot indefinitely.
public final class SyncRegistry: Sendable {
  typealias Kind = TransferQueue.Kind

  /// A session's place in the queue, and then its slot.
  struct Ticket: Sendable {
    let number: UInt64
    /// `nil` if the session has never had to wait.
    fileprivate let hasStarted: AsyncCondition<Bool>?
  }

  /// The connection of a running session, for the status page.
  struct Connection: Sendable {
    let session: UInt64
    let peer: String
    let keyspace: KeyspaceName
    let link: ConnectionLink
    /// `nil` unless the session is a push that has named its writer.
    let writer: String?
  }

  private struct Session {
    var peer: String
    var keyspace: KeyspaceName
    var isSending: Bool
    var meter: SyncMeter
    var timeout: IdleTimeout
    /// `nil` where the client sends no operations.
    var id: SessionID?
    var link: ConnectionLink?
    var writer: String?
    /// The identity of the patches that it has pinned.
    var patches: Digest?
    /// The bytes that the client has acknowledged, and when that number was first seen.
    var delivered: (bytes: UInt64, since: ContinuousClock.Instant)?

    /// Whether a slow link is still taking earlier messages, which can last far longer than `idleGrace`.
    mutating func isDelivering(_ sample: LinkSample) -> Bool {
      guard isSending, sample.bytesNotSent > 0 else { return false }
      if let delivered, delivered.bytes == sample.bytesAcknowledged {
        return .now - delivered.since < SyncRegistry.stallGrace
      }
      delivered = (sample.bytesAcknowledged, .now)
      return true
    }
  }

  private struct State {
    var queue: TransferQueue
    var sessions: [UInt64: Session] = [:]
    var waiting: [UInt64: (session: Session, kind: Kind, hasStarted: AsyncCondition<Bool>)] = [:]
    /// Sessions whose last bytes have not arrived yet. They hold no slot, and a connection has at most one.
    var undelivered: [UInt64: Session] = [:]
    var waitingOthers = 0
    /// The sessions of each connection that run or wait.
    var counts: [String: Int] = [:]
    var pinned = PinnedPatches()
    var next: UInt64 = 0

    /// In the order in which they were opened.
    var listed: [(key: UInt64, value: Session)] {
      sessions.merging(undelivered) { running, _ in running }.sorted { $0.key < $1.key }
    }

    mutating func enqueue(_ session: Session, _ number: UInt64, as kind: Kind) -> Ticket {
      if queue.add(number, kind) {
        sessions[number] = session
        return Ticket(number: number, hasStarted: nil)
      }
      let hasStarted = AsyncCondition(false)
      waiting[number] = (session, kind, hasStarted)
      if kind == .other { waitingOthers += 1 }
      return Ticket(number: number, hasStarted: hasStarted)
    }

    /// - Returns: the signals for the sessions that start in its place.
    mutating func remove(_ number: UInt64) -> [AsyncCondition<Bool>] {
      guard let session = sessions.removeValue(forKey: number) ?? dequeue(number)?.session else { return [] }
      let count = counts[session.peer, default: 1] - 1
      counts[session.peer] = count > 0 ? count : nil
      if let patches = session.patches { pinned.release(patches) }
      return start(queue.remove(number))
    }

    /// - Returns: the signals for these waiting sessions.
    mutating func start(_ numbers: [UInt64]) -> [AsyncCondition<Bool>] {
      numbers.map { number in
        guard let started = dequeue(number) else { preconditionFailure("session \(number) is not waiting") }
        started.session.timeout.touch()
        sessions[number] = started.session
        return started.hasStarted
      }
    }

    private mutating func dequeue(_ number: UInt64) -> (session: Session, hasStarted: AsyncCondition<Bool>)? {
      guard let waiter = waiting.removeValue(forKey: number) else { return nil }
      if waiter.kind == .other { waitingOthers -= 1 }
      return (waiter.session, waiter.hasStarted)
    }
  }

  /// The longest wait of a client that gets no signs of life. It gives up after a minute of silence.
  static let longestSilence = Duration.seconds(45)
  /// Pushes, mirrors and repairs that may wait. Each may have sent a window of data already.
  private static let maximumWaitingOthers = 16
  /// How long a link with a backlog may acknowledge nothing. A proxy reopens its window in large steps.
  private static let stallGrace = Duration.seconds(15)
  /// A download of at most this size is not worth a PING that confirms its arrival.
  private static let instantBytes: UInt64 = 64 << 10
  /// How often a waiting session looks for an idle one to end.
  private static let checkInterval = Duration.milliseconds(500)

  private let state: Mutex<State>
  private let counters: ServiceCounters

  init(limit: Int, counters: ServiceCounters) {
    state = Mutex(State(queue: TransferQueue(limit: limit)))
    self.counters = counters
  }

  public convenience init() { self.init(limit: SessionLimits.sessions, counters: ServiceCounters()) }

  /// The number of sessions that wait for a slot.
  var waiting: Int { state.withLock { $0.waiting.count } }

  /// Whether more sessions run without a slot than there are slots. They then have to use small buffers.
  var isCrowded: Bool { state.withLock { $0.queue.light.count > $0.queue.limit } }

  /// The error for a session that cannot wait any longer.
  var refusal: GRPCStatus { Self.refusal(limit: state.withLock { $0.queue.limit }) }

  /// Adds a session, which may run once `wait` has said so. The caller must `remove` it.
  /// - Throws: UNAVAILABLE when too many pushes wait; RESOURCE_EXHAUSTED when too many sessions are on this connection.
  func add(
    _ kind: Kind, peer: String, keyspace: KeyspaceName, isSending: Bool, meter: SyncMeter,
    timeout: IdleTimeout
  ) throws(GRPCStatus) -> Ticket {
    let session = Session(
      peer: peer, keyspace: keyspace, isSending: isSending, meter: meter, timeout: timeout)
    return try state.withLock { state throws(GRPCStatus) in
      guard state.counts[peer, default: 0] < SessionLimits.sessionsOfPeer else {
        throw GRPCStatus(
          .resourceExhausted, "\(SessionLimits.sessionsOfPeer) sync sessions are open on this connection")
      }
      guard kind != .other || state.waitingOthers < Self.maximumWaitingOthers else {
        throw Self.refusal(limit: state.queue.limit)
      }
      state.next += 1
      state.counts[peer, default: 0] += 1
      let ticket = state.enqueue(session, state.next, as: kind)
      if ticket.hasStarted != nil { counters.queuedTransfers.add(1) }
      return ticket
    }
  }

  /// Gives a running session another kind, if that needs no wait. The slot of a long pull also serves a short one.
  /// - Returns: whether the session may go on as that kind.
  func change(_ number: UInt64, to kind: Kind) -> Bool {
    let started: [AsyncCondition<Bool>]? = state.withLock { state in
      let current = state.queue.kind(of: number)
      if current == kind { return [] }
      if current == .longPull, kind.isPull { return [] }
      guard let numbers = state.queue.change(number, to: kind) else { return nil }
      return state.start(numbers)
    }
    signal(started ?? [])
    return started != nil
  }

  /// Moves a running session to the end of the queue, as another kind.
  /// - Throws: UNAVAILABLE if the session has been ended as idle.
  func requeue(_ number: UInt64, as kind: Kind) throws(GRPCStatus) -> Ticket {
    let moved: (ticket: Ticket, started: [AsyncCondition<Bool>])? = state.withLock { state in
      guard let session = state.sessions.removeValue(forKey: number) else { return nil }
      let started = state.start(state.queue.remove(number))
      return (state.enqueue(session, number, as: kind), started)
    }
    guard let moved else { throw refusal }
    signal(moved.started)
    if moved.ticket.hasStarted != nil { counters.queuedTransfers.add(1) }
    return moved.ticket
  }

  /// Counts the memory of a session's patches until the session is removed.
  /// - Returns: whether they fit `PinnedPatches`.
  func pin(_ patches: Digest, bytes: Int, for number: UInt64) -> Bool {
    state.withLock { state in
      guard let session = state.sessions[number] else { return false }
      precondition(session.patches == nil, "session \(number) has patches already")
      guard state.pinned.pin(patches, bytes: bytes) else { return false }
      state.sessions[number]?.patches = patches
      return true
    }
  }

  private func signal(_ started: [AsyncCondition<Bool>]) {
    for hasStarted in started { hasStarted.update { $0 = true } }
  }

  /// Waits for a session's slot, for as long as a client accepts silence.
  /// - Throws: UNAVAILABLE after that time, or when the server drains.
  func wait(for ticket: Ticket, on call: ServerStream) async throws {
    guard try await !wait(for: ticket, on: call, atMost: Self.longestSilence) else { return }
    throw refusal
  }

  /// Waits for a session's slot, and meanwhile ends sessions that hold theirs without using it.
  /// - Parameter sign: shows the client every few seconds that its call is alive.
  /// - Returns: whether the session may run.
  /// - Throws: UNAVAILABLE when the server drains.
  @discardableResult
  func wait(
    for ticket: Ticket, on call: ServerStream, atMost limit: Duration? = nil,
    sign: @escaping @Sendable () async throws -> Void = {}
  ) async throws -> Bool {
    guard let hasStarted = ticket.hasStarted else { return true }
    return try await race(
      { try await hasStarted.waitUnlessCancelled { $0 ? true : nil } },
      {
        try await call.untilDraining()
        throw ServerStream.shuttingDown
      },
      {
        let start = ContinuousClock.now
        var lastSign = start
        while limit.map({ .now < start + $0 }) ?? true {
          try await Task.sleep(for: CrowdInterval.stretching(Self.checkInterval, for: self.waiting))
          await self.evictIdleSession()
          guard .now >= lastSign + PatchStream.signInterval else { continue }
          try await sign()
          lastSign = .now
        }
        return false
      })
  }

  private func evictIdleSession() async {
    let candidate: (number: UInt64, session: Session?)? = state.withLock { state in
      let idle = state.queue.blocking.map { (id: $0, idle: state.sessions[$0]?.timeout.idle ?? .zero) }
      return Self.evictionCandidate(among: idle).map { ($0, state.sessions[$0]) }
    }
    guard let number = candidate?.number, let session = candidate?.session else { return }
    if let sample = await session.link?.sample(measuring: false).kernel {
      let isDelivering = state.withLock { $0.sessions[number]?.isDelivering(sample) ?? false }
      if isDelivering { session.timeout.touch() }
    }
    let started: [AsyncCondition<Bool>]? = state.withLock { state in
      guard state.sessions[number] != nil, session.timeout.idle >= SessionLimits.idleGrace else { return nil }
      return state.remove(number)
    }
    guard let started else { return }
    session.timeout.end(GRPCStatus(.unavailable, "the session was idle, and others wait: begin again"))
    signal(started)
  }

  private static func refusal(limit: Int) -> GRPCStatus {
    GRPCStatus(.unavailable, "\(limit) sync sessions are open: try again later, or raise --max-transfers")
  }

  /// Ends older streams of the same session: what they still bring is refused anyway.
  func begin(_ id: SessionID, _ number: UInt64) {
    let older = state.withLock { state in
      let older = state.sessions.values.compactMap { $0.id == id ? $0.timeout : nil }
      state.sessions[number]?.id = id
      return older
    }
    for timeout in older { timeout.end(SyncProtocolError(StateMachine.Refusal.superseded)) }
  }

  /// Makes `connections` list a session while it runs. The session may still be waiting for its slot.
  func attach(_ link: ConnectionLink, writer: String?, to number: UInt64) {
    func attach(to session: inout Session) { (session.link, session.writer) = (link, writer) }
    state.withLock { state in
      if let index = state.sessions.index(forKey: number) { attach(to: &state.sessions.values[index]) }
      if let index = state.waiting.index(forKey: number) { attach(to: &state.waiting.values[index].session) }
    }
  }

  /// The connections of the running sessions, in the order in which the sessions were opened.
  var connections: [Connection] {
    state.withLock { $0.listed }.compactMap { number, session in
      guard let link = session.link else { return nil }
      return Connection(
        session: number, peer: session.peer, keyspace: session.keyspace, link: link, writer: session.writer)
    }
  }

  /// The handles with which to end the sessions that write a keyspace now.
  func pushes(to keyspace: KeyspaceName) -> [IdleTimeout] {
    state.withLock { state in
      state.sessions.values.filter { $0.keyspace == keyspace && !$0.isSending }.map(\.timeout)
    }
  }

  /// The sessions that have a call which may bring operations.
  var connectedSessions: Set<SessionID> { state.withLock { Set($0.sessions.values.compactMap(\.id)) } }

  /// Chooses the session to end: the one idle longest, if for `idleGrace` at least.
  public static func evictionCandidate(among sessions: some Sequence<(id: UInt64, idle: Duration)>) -> UInt64?
  {
    sessions.max { ($0.idle, $1.id) < ($1.idle, $0.id) }.flatMap {
      $0.idle >= SessionLimits.idleGrace ? $0.id : nil
    }
  }

  /// Keeps a session listed after `remove`, until its client has read everything. A relay may buffer megabytes.
  func listUntilDelivered(_ number: UInt64) {
    guard let session = state.withLock({ $0.sessions[number] }), let link = session.link,
      var report = session.meter.report, report.isPatch || session.meter.bytesInFlight > 0,
      session.meter.payloadBytes.value > Self.instantBytes
    else { return }
    (report.wireRate, report.plainRate, report.reason) = (0, 0, "all sent, and not yet received")
    session.meter.update(report: report)
    state.withLock { $0.undelivered[number] = session }
    link.whenDelivered { [self] in state.withLock { $0.undelivered[number] = nil } }
  }

  func remove(_ number: UInt64) { signal(state.withLock { $0.remove(number) }) }

  /// The running sessions, in the order in which they were opened.
  var statuses: [StatusResponse.SessionStatus] {
    state.withLock { $0.listed }.map { number, session in
      var status = StatusResponse.SessionStatus()
      status.peer = session.peer
      status.keyspace = session.keyspace.description
      status.isSending = session.isSending
      let bytes = session.meter.payloadBytes.value
      if session.isSending { status.bytesSent = bytes } else { status.bytesReceived = bytes }
      status.number = number
      status.report = session.isSending ? session.meter.report : session.meter.measuredReport()
      status.inFlight = UInt64(session.meter.bytesInFlight)
      return status
    }
  }
}
