import StreamDiffCore
import StreamDiffWire
import Synchronization

/// Open sync sessions of a server: limits their number, and lists them for `Group.Status`.
public final class SyncRegistry: Sendable {
  private struct Session {
    var peer: String
    var keyspace: KeyspaceName
    var isSending: Bool
    var meter: SyncMeter
    var timeout: IdleTimeout
    /// `nil` where the client sends no operations.
    var id: SessionID?
  }

  private struct State {
    var sessions: [UInt64: Session] = [:]
    var next: UInt64 = 0
  }

  private let state = Mutex(State())

  public init() {}

  /// Adds a session. Where too many are open, it ends the one that has been idle for the longest.
  /// - Returns: a number to remove the session by.
  /// - Throws: UNAVAILABLE when too many are open, and none is idle; RESOURCE_EXHAUSTED when too many are on this
  ///   connection.
  func add(
    peer: String, keyspace: KeyspaceName, isSending: Bool, meter: SyncMeter, timeout: IdleTimeout
  ) throws(GRPCStatus) -> UInt64 {
    let number: UInt64? = try state.withLock { state throws(GRPCStatus) in
      guard state.sessions.values.count(where: { $0.peer == peer }) < SessionLimits.sessionsOfPeer else {
        throw GRPCStatus(
          .resourceExhausted, "\(SessionLimits.sessionsOfPeer) sync sessions are open on this connection")
      }
      if state.sessions.count >= SessionLimits.sessions {
        let idle = state.sessions.lazy.map { (id: $0.key, idle: $0.value.timeout.idle) }
        guard let candidate = Self.evictionCandidate(among: idle) else { return nil }
        let reason = "the session was idle, and others wait: begin again"
        state.sessions.removeValue(forKey: candidate)?.timeout.end(GRPCStatus(.unavailable, reason))
      }
      state.next += 1
      state.sessions[state.next] = Session(
        peer: peer, keyspace: keyspace, isSending: isSending, meter: meter, timeout: timeout)
      return state.next
    }
    guard let number else {
      throw GRPCStatus(.unavailable, "\(SessionLimits.sessions) sync sessions are open: try again later")
    }
    return number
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

  func remove(_ number: UInt64) { state.withLock { $0.sessions[number] = nil } }

  /// All sessions, in the order in which they were opened.
  var statuses: [StatusResponse.SessionStatus] {
    let sessions = state.withLock { $0.sessions }
    return sessions.sorted { $0.key < $1.key }.map { number, session in
      var status = StatusResponse.SessionStatus()
      status.peer = session.peer
      status.keyspace = session.keyspace.description
      status.isSending = session.isSending
      let bytes = session.meter.payloadBytes.value
      if session.isSending { status.bytesSent = bytes } else { status.bytesReceived = bytes }
      status.number = number
      status.report = session.meter.report
      status.inFlight = UInt64(session.meter.bytesInFlight)
      return status
    }
  }
}
