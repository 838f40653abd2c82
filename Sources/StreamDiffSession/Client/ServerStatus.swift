public import StreamDiffCore
package import StreamDiffWire

/// The state of a replica, for operators: `streamdiff status` prints it.
public struct ServerStatus: Sendable {
  public struct Keyspace: Sendable {
    public let name: String
    /// `nil` when roots were not requested.
    public let root: Digest?
    public let entries: Int
    /// The files and links of a directory keyspace; `nil` if the server has not counted them.
    public let files: Int?
    /// Size of keys and values.
    public let bytes: Int
    public let kind: KeyspaceKind?
    public let index: UInt64
    /// What is damaged: root, entries and bytes are then unknown.
    public let damage: String?
    /// Whether a directory push has changed the keyspace and has not completed.
    public let hasUnfinishedPush: Bool
    /// When the server last applied a change, in Unix seconds; `nil` if that is unknown.
    package let changed: UInt64?
  }

  public struct Member: Sendable {
    public let nodeID: UInt64
    public let address: String
    public let match: UInt64
    public let lag: UInt64
    /// Empty where only the leader knows it.
    public let state: String
    /// Time since the leader last heard it; zero for the leader itself, and if that is unknown.
    public let contact: Duration
    /// voter, learner, or joining.
    public let role: String
    public let weight: MemberWeight
    /// The age of the oldest entry that the member lacks.
    public let lagTime: Duration
    /// Whether the server that answered has lost contact with the member.
    public let isUnreachable: Bool
    /// Its root at `comparedIndex`: agrees, differs, or disputed if there is no majority; `nil` if unknown.
    public let agreement: String?

    /// `nil` where 0 would suggest that a member keeps up although it does not answer, or only the leader can tell.
    package var knownLag: UInt64? {
      state.isEmpty || (isUnreachable || state == "silent") && lag == 0 ? nil : lag
    }

    /// Whether `match` and `contact` are known. A leader knows neither for a member that it has never heard.
    package var hasProgress: Bool { !state.isEmpty && (state != "silent" || contact > .zero) }
  }

  public struct Session: Sendable {
    public let peer: String
    public let keyspace: String
    public let isSending: Bool
    public let bytesSent: UInt64
    public let bytesReceived: UInt64
    /// Plain bytes sent and not acknowledged, where this server sends.
    public let inFlight: UInt64
    /// How the sender sends; `nil` where it has not said.
    public let report: AdaptationReport?
    /// Numbers rise from the start of the server.
    public let number: UInt64
  }

  public let nodeID: UInt64
  public let role: String
  /// 0: unknown.
  public let leader: UInt64
  public let term: UInt64
  public let commit: UInt64
  public let applied: UInt64
  public let isSyncing: Bool
  public let version: String
  /// Why the replica accepts reads only; `nil` while it accepts writes.
  public let readOnly: String?
  /// What the operator has to decide, since the group cannot; `nil` if there is nothing.
  public let alarm: String?
  /// `nil` if the server's answer leaves the snapshots out.
  public let snapshots: SnapshotStatus?
  /// The last leadership transfer away from this member.
  public let lastTransfer: TransferTimes?
  public let keyspaces: [Keyspace]
  public let members: [Member]
  public let sessions: [Session]
  public let counters: [(name: String, value: UInt64)]
  /// The log entry at which the members last compared their roots; 0 if none is known.
  public let comparedIndex: UInt64
  package let tables: [StatusTable]
  /// The group's id; empty for a single server.
  package let group: String

  /// Critical ones first.
  package var alarms: [Alarm] {
    guard let table = tables.first(where: { $0.name == StatusTable.alarms }) else {
      return [
        Alarm(.unknown, SyncProtocolError.serverTooOld.detail, remedy: "Its health is unknown until then.")
      ]
    }
    return table.rows.map { Alarm($0) }
  }

  /// The server's condition in one sentence.
  package var health: (level: HealthLevel, summary: String) {
    let alarms = self.alarms
    if let worst = alarms.first {
      let problem = worst.problem + (alarms.count > 1 ? " (and \(alarms.count - 1) more)" : "")
      let isServing = worst.level != .critical && role == "leader" && readOnly == nil
      return (worst.level, isServing ? "member \(nodeID) leads, but \(problem)" : problem)
    }
    if members.count == 1 { return (.ok, "this server is healthy and accepts writes") }
    if role == "leader" { return (.ok, "all \(members.count) members are healthy") }
    return (.ok, "member \(nodeID) is healthy and follows member \(leader)")
  }

  package init(_ response: StatusResponse) {
    comparedIndex = response.comparedIndex.rawValue
    tables = response.tables
    group = response.group
    nodeID = response.nodeID.rawValue
    role = response.role
    leader = response.leader.rawValue
    term = response.term.rawValue
    commit = response.commit.rawValue
    applied = response.applied.rawValue
    isSyncing = response.isSyncing
    version = response.version
    lastTransfer = response.lastTransfer
    snapshots = response.snapshots
    readOnly = response.readOnly.isEmpty ? nil : response.readOnly
    alarm = response.alarm.isEmpty ? nil : response.alarm
    keyspaces = response.keyspaces.filter { $0.name != KeyspaceName.reserved.description }.map {
      Keyspace(
        name: $0.name, root: $0.root, entries: $0.entries, files: $0.files, bytes: $0.bytes, kind: $0.kind,
        index: $0.index.rawValue, damage: $0.damage.isEmpty ? nil : $0.damage,
        hasUnfinishedPush: $0.hasUnfinishedPush, changed: $0.changed == 0 ? nil : $0.changed)
    }
    members = response.members.map {
      Member(
        nodeID: $0.nodeID.rawValue, address: $0.address, match: $0.match.rawValue, lag: $0.lag,
        state: $0.state, contact: $0.contact, role: $0.role, weight: $0.weight, lagTime: $0.lagTime,
        isUnreachable: $0.isUnreachable, agreement: $0.agreement.isEmpty ? nil : $0.agreement)
    }
    sessions = response.sessions.map {
      Session(
        peer: $0.peer, keyspace: $0.keyspace, isSending: $0.isSending, bytesSent: $0.bytesSent,
        bytesReceived: $0.bytesReceived, inFlight: $0.inFlight, report: $0.report, number: $0.number)
    }
    counters = response.counters.map { ($0.name, $0.value) }
  }
}

/// What the members of a group have found in their states at one entry of the log: `streamdiff verify --group` prints it.
public struct GroupComparison: Sendable {
  public struct Member: Sendable {
    public let nodeID: UInt64
    public let address: String
    public let state: String
    /// `nil`: unknown.
    public let root: Digest?
  }

  public let index: UInt64
  /// On which a majority of voters agrees; `nil` if none does.
  public let root: Digest?
  public let members: [Member]

  /// Whether all members have told their roots, and no majority is equal.
  public var isDisputed: Bool { root == nil && members.allSatisfy { $0.root != nil } }

  init(_ response: VerifyResponse) {
    (index, root) = (response.entry.index.rawValue, response.root)
    members = response.members.map {
      Member(nodeID: $0.nodeID.rawValue, address: $0.address, state: $0.state, root: $0.root)
    }
  }
}

/// The tunables of a server: `streamdiff tune` prints them.
public struct ServerTunables: Sendable {
  public struct Peer: Sendable {
    public let peer: String
    public let settings: [Setting]
  }

  /// The value of every tunable that is in effect.
  public let settings: [Setting]
  /// Settings of single peers.
  public let peers: [Peer]
  /// How many open sessions a change reached.
  public let sessions: Int
  /// The member that has answered.
  package let nodeID: UInt64

  init(_ response: TuningResponse) {
    nodeID = response.nodeID
    settings = response.settings
    peers = response.peers.map { Peer(peer: $0.peer, settings: $0.settings) }
    sessions = Int(response.sessions)
  }
}

extension StreamDiffClient {
  /// The server of the latest call.
  package var address: ServerAddress { connection.server }

  /// Reads the tunables that hold for `peer`; `nil`: for all.
  public func tuning(peer: String?) async throws(ClientFailure) -> ServerTunables {
    let response: TuningResponse = try await call("Tuning/Get", GetTuningRequest(peer: peer ?? ""))
    return ServerTunables(response)
  }

  /// Sets and resets tunables, all or none. The call is idempotent, so that it may be sent again.
  public func tune(
    _ settings: [Setting], reset: [String], peer: String?, isPersistent: Bool
  ) async throws(ClientFailure) -> ServerTunables {
    let request = SetTuningRequest(
      peer: peer ?? "", settings: settings, reset: reset, isPersistent: isPersistent)
    let response: TuningResponse = try await call("Tuning/Set", request, isUserInput: true)
    return ServerTunables(response)
  }
}

extension ServerStatus {
  /// `nil` unless the keyspace is a mirror's target.
  package func mirrorLag(of keyspace: KeyspaceName) -> Duration? {
    let rows = tables.first { $0.name == StatusTable.mirrors }?.rows
    let row = rows?.first { $0.text("keyspace") == keyspace.description }
    guard case .number(let seconds) = row?.fields.first(where: { $0.name == "lag_seconds" })?.value,
      seconds >= 0
    else { return nil }
    // No real lag reaches the bound, which keeps a server's number from overflowing a duration.
    return .seconds(min(seconds, 1e12))
  }
}
