import CStreamDiffProtos
public import NIOCore
public import StreamDiffCore

public struct StatusRequest: WireMessage {
  /// Leave roots empty, so that the server need not update the Merkle trees.
  public var skipRoots: Bool
  /// Only the leader answers.
  public var fromLeader: Bool
  /// Omits sessions and counters, and lets an up-to-date follower answer despite `fromLeader`.
  package var isForReader = false
  /// Asks for the number of files in each directory keyspace.
  package var countsFiles = false

  public init(skipRoots: Bool = false, fromLeader: Bool = false) {
    (self.skipRoots, self.fromLeader) = (skipRoots, fromLeader)
  }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__status_request__unpack) { message in
      var request = Self(skipRoots: message.skip_roots != 0, fromLeader: message.from_leader != 0)
      request.isForReader = message.for_reader != 0
      request.countsFiles = message.count_files != 0
      return request
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__StatusRequest(), streamdiff__v1__status_request__init) {
      message, _ in
      (message.skip_roots, message.from_leader) = (skipRoots ? 1 : 0, fromLeader ? 1 : 0)
      message.for_reader = isForReader ? 1 : 0
      message.count_files = countsFiles ? 1 : 0
    }
  }
}

/// Asks a leader to hand over to another voter.
public struct TransferLeadershipRequest: WireMessage {
  public var target: NodeID

  public init(to target: NodeID) { self.target = target }

  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__transfer_leadership_request__unpack) {
      message throws(WireError) in
      Self(to: try ProtoCoding.node(message.node_id, "node_id"))
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__TransferLeadershipRequest(),
      streamdiff__v1__transfer_leadership_request__init
    ) { message, _ in message.node_id = target.rawValue }
  }
}

/// The state of a replica, for operators.
public struct StatusResponse: WireMessage {
  public var nodeID = NodeID.none
  /// One of leader, follower, candidate and learner.
  public var role = ""
  /// The leader; `.none` when it is unknown.
  public var leader = NodeID.none
  public var term = Term.zero
  public var commit = LogIndex.zero
  public var applied = LogIndex.zero
  public var isSyncing = false
  public var keyspaces: [KeyspaceStatus] = []
  public var members: [MemberStatus] = []
  public var sessions: [SessionStatus] = []
  public var counters: [Counter] = []
  public var version = ""
  /// Why writes are refused while reads continue; empty while writes are accepted.
  public var readOnly = ""
  public var alarm = ""
  public var snapshots: SnapshotStatus?
  package var tables: [StatusTable] = []
  /// The entry at which the members last compared their roots.
  package var comparedIndex = LogIndex.zero
  /// The group's id; empty for a single server.
  package var group = ""
  package var lastTransfer: TransferTimes?
  /// Whether the caller is a writer of some keyspace.
  package var callerMayWrite = false

  public init() {}

  public struct KeyspaceStatus: Hashable, Sendable {
    public var name = ""
    /// `nil` when the request skipped roots.
    public var root: Digest?
    public var entries = 0
    /// The total size of keys and values.
    public var bytes = 0
    public var kind: KeyspaceKind?
    /// The applied index at which `root` holds.
    public var index = LogIndex.zero
    /// Why root, entries and bytes are unknown; empty if they are known.
    public var damage = ""
    /// Whether a directory push has changed the keyspace and has not completed.
    public var hasUnfinishedPush = false
    /// The files and links of a directory keyspace; `nil` unless the server has counted them.
    package var files: Int?
    /// When the member last applied a change, in Unix seconds; 0 if that is unknown.
    package var changed: UInt64 = 0
    public init() {}
  }

  public struct MemberStatus: Hashable, Sendable {
    public var nodeID = NodeID.none
    public var address = ""
    public var match = LogIndex.zero
    /// How many entries the member is behind.
    public var lag: UInt64 = 0
    /// One of leader, follower, silent, full and "needs a copy"; empty where only the leader knows it.
    public var state = ""
    /// Time since its last answer to the leader.
    public var contact = Duration.zero
    /// One of voter, learner and joining.
    public var role = ""
    package var weight = MemberWeight()
    /// The age of the oldest entry that the member lacks.
    package var lagTime = Duration.zero
    package var isUnreachable = false
    /// One of agrees, differs and disputed; empty if the member's root is unknown.
    package var agreement = ""
    public init() {}
  }

  public struct SessionStatus: Hashable, Sendable {
    public var peer = ""
    public var keyspace = ""
    /// Whether this replica is the sender (a pull).
    public var isSending = false
    public var bytesSent: UInt64 = 0
    public var bytesReceived: UInt64 = 0
    /// Plain bytes sent and not acknowledged.
    public var inFlight: UInt64 = 0
    /// The sender's current settings and measurements; `nil` until a receiver has had a report.
    public var report: AdaptationReport?
    /// The session's number, counted from the start of the server.
    public var number: UInt64 = 0
    public init() {}
  }

  public struct Counter: Hashable, Sendable {
    public var name: String
    public var value: UInt64
    public init(_ name: String, _ value: UInt64) {
      (self.name, self.value) = (name, value)
    }
  }
}

extension StatusResponse {
  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__status_response__unpack) {
      message throws(WireError) in
      var status = Self()
      status.nodeID = NodeID(message.node_id)
      status.role = try ProtoCoding.string(message.role, "role")
      status.leader = NodeID(message.leader)
      status.term = Term(message.term)
      status.commit = LogIndex(message.commit)
      status.applied = LogIndex(message.applied)
      status.isSyncing = message.syncing != 0
      status.version = try ProtoCoding.string(message.version, "version")
      status.readOnly = try ProtoCoding.string(message.read_only, "read_only")
      status.alarm = try ProtoCoding.string(message.alarm, "alarm")
      if let snapshots = message.snapshots { status.snapshots = try SnapshotStatus(snapshots.pointee) }
      status.group = try ProtoCoding.string(message.group, "group")
      status.lastTransfer = message.last_transfer.map { TransferTimes($0.pointee) }
      status.callerMayWrite = message.caller_may_write != 0
      status.comparedIndex = LogIndex(message.compared_index)
      for index in 0..<message.n_tables {
        status.tables.append(try StatusTable(message.tables[index]!.pointee))
      }
      for index in 0..<message.n_keyspaces {
        status.keyspaces.append(try KeyspaceStatus(message.keyspaces[index]!.pointee))
      }
      for index in 0..<message.n_members {
        status.members.append(try MemberStatus(message.members[index]!.pointee))
      }
      for index in 0..<message.n_sessions {
        status.sessions.append(try SessionStatus(message.sessions[index]!.pointee))
      }
      for index in 0..<message.n_counters {
        let counter = message.counters[index]!.pointee
        status.counters.append(Counter(try ProtoCoding.string(counter.name, "name"), counter.value))
      }
      return status
    }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__StatusResponse(), streamdiff__v1__status_response__init
    ) { message, arena in
      message.node_id = nodeID.rawValue
      message.role = arena.string(role)
      message.leader = leader.rawValue
      message.term = term.rawValue
      message.commit = commit.rawValue
      message.applied = applied.rawValue
      message.syncing = isSyncing ? 1 : 0
      message.version = arena.string(version)
      message.read_only = arena.string(readOnly)
      message.alarm = arena.string(alarm)
      message.snapshots = snapshots?.message(in: &arena)
      message.group = arena.string(group)
      message.last_transfer = lastTransfer?.message(in: &arena)
      message.caller_may_write = callerMayWrite ? 1 : 0
      message.compared_index = comparedIndex.rawValue
      message.n_tables = tables.count
      message.tables = arena.messages(tables, streamdiff__v1__status_table__init) { $1.fill(&$0, &$2) }
      message.n_keyspaces = keyspaces.count
      message.keyspaces = arena.messages(keyspaces, streamdiff__v1__keyspace_status__init) {
        $1.fill(&$0, &$2)
      }
      message.n_members = members.count
      message.members = arena.messages(members, streamdiff__v1__member_status__init) { $1.fill(&$0, &$2) }
      message.n_sessions = sessions.count
      message.sessions = arena.messages(sessions, streamdiff__v1__session_status__init) { $1.fill(&$0, &$2) }
      message.n_counters = counters.count
      message.counters = arena.messages(counters, streamdiff__v1__counter__init) {
        $0.name = $2.string($1.name)
        $0.value = $1.value
      }
    }
  }
}

extension StatusResponse.KeyspaceStatus {
  fileprivate init(_ message: Streamdiff__V1__KeyspaceStatus) throws(WireError) {
    name = try ProtoCoding.string(message.name, "name")
    root = try ProtoCoding.digest(message.root, "root")
    entries = try ProtoCoding.count(message.entries, "entries")
    bytes = try ProtoCoding.count(message.bytes, "bytes")
    kind = KeyspaceKind(message.kind)
    index = LogIndex(message.index)
    damage = try ProtoCoding.string(message.damage, "damage")
    hasUnfinishedPush = message.unfinished_push != 0
    changed = message.changed
    files = try ProtoCoding.files(message.files)
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__KeyspaceStatus, _ arena: inout MessageArena) {
    message.name = arena.string(name)
    message.root = arena.bytes(root?.bytes ?? [])
    message.entries = UInt64(entries)
    message.bytes = UInt64(bytes)
    message.kind = .init(kind)
    message.index = index.rawValue
    message.damage = arena.string(damage)
    message.unfinished_push = hasUnfinishedPush ? 1 : 0
    message.changed = changed
    message.files = ProtoCoding.files(files, in: &arena)
  }
}

extension StatusResponse.MemberStatus {
  fileprivate init(_ message: Streamdiff__V1__MemberStatus) throws(WireError) {
    nodeID = NodeID(message.node_id)
    address = try ProtoCoding.string(message.address, "address")
    match = LogIndex(message.match)
    lag = message.lag
    weight = try MemberWeight(message.weight)
    state = try ProtoCoding.string(message.state, "state")
    contact = .milliseconds(Int64(clamping: message.contact_ms))
    lagTime = .milliseconds(Int64(clamping: message.lag_ms))
    isUnreachable = message.unreachable != 0
    agreement = try ProtoCoding.string(message.agreement, "agreement")
    role = try ProtoCoding.string(message.role, "role")
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__MemberStatus, _ arena: inout MessageArena) {
    message.node_id = nodeID.rawValue
    message.address = arena.string(address)
    message.match = match.rawValue
    message.lag = lag
    message.lag_ms = UInt64(clamping: lagTime.attoseconds / Duration.milliseconds(1).attoseconds)
    message.unreachable = isUnreachable ? 1 : 0
    message.agreement = arena.string(agreement)
    message.weight = weight.message(in: &arena)
    message.state = arena.string(state)
    message.contact_ms = UInt64(max(0, contact / .milliseconds(1)))
    message.role = arena.string(role)
  }
}

extension StatusResponse.SessionStatus {
  fileprivate init(_ message: Streamdiff__V1__SessionStatus) throws(WireError) {
    peer = try ProtoCoding.string(message.peer, "peer")
    keyspace = try ProtoCoding.string(message.keyspace, "keyspace")
    isSending = message.sending != 0
    bytesSent = message.bytes_sent
    bytesReceived = message.bytes_received
    inFlight = message.in_flight
    number = message.number
    let codec = try ProtoCoding.string(message.codec, "codec")
    guard message.chunk > 0 || codec == "patch" else { return }
    var report = AdaptationReport()
    report.chunk = message.chunk
    let withoutLevels: [String: ChunkEncoding] = ["none": .plain, "snappy": .snappy]
    let isStoredPatch = codec == "patch" && message.level == 0
    report.encoding =
      isStoredPatch ? .plain : withoutLevels[codec] ?? ChunkEncoding(codec: .zstd, level: message.level)
    report.bytesInFlight = message.in_flight_max
    report.rtt = .microseconds(Int64(clamping: message.rtt_us))
    report.minRTT = .microseconds(Int64(clamping: message.min_rtt_us))
    report.loss = min(1, Double(message.loss_ppm) / 1e6)
    (report.wireRate, report.plainRate) = (message.wire_rate, message.plain_rate)
    report.policy = try ProtoCoding.string(message.policy, "policy")
    report.congestion = try ProtoCoding.string(message.congestion, "congestion")
    report.reason = try ProtoCoding.string(message.reason, "reason")
    self.report = report
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__SessionStatus, _ arena: inout MessageArena) {
    message.peer = arena.string(peer)
    message.keyspace = arena.string(keyspace)
    message.sending = isSending ? 1 : 0
    message.bytes_sent = bytesSent
    message.bytes_received = bytesReceived
    message.in_flight = inFlight
    message.number = number
    guard let report else { return }
    message.chunk = report.chunk
    message.codec = arena.string(report.codecName)
    message.level = report.encoding.level
    message.in_flight_max = report.bytesInFlight
    message.rtt_us = report.rtt.microseconds
    message.min_rtt_us = report.minRTT.microseconds
    message.loss_ppm = report.lossPerMillion
    (message.wire_rate, message.plain_rate) = (report.wireRate, report.plainRate)
    message.policy = arena.string(report.policy)
    message.congestion = arena.string(report.congestion)
    message.reason = arena.string(report.reason)
  }
}
