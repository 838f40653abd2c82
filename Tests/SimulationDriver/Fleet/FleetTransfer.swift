import NIOCore
import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffStorage
import StreamDiffWire

/// The server's end of a peer's call. It stands in for the Sync handler, whose tasks cannot run on virtual time, and drives the
/// same decoders, state machines and log commands under the same limit of transfers. Only the leader serves.
final class FleetTransfer {
  enum End {
    case done
    case retry(Failover<Int>.Failure)
    /// The state machine refused the session: it has expired, or there are too many.
    case refused
    /// The peer broke the protocol.
    case rejected(String)
  }

  let position: Int
  /// Whether a partition has lost a message. Nothing passes afterwards.
  var isCut = false
  private let peer: FleetPeer
  private unowned let fleet: Fleet
  private var lastMessage = Duration.zero
  private var isAdmitted = false
  private var hasEnded = false
  private var session: ServerSession?

  var idle: Duration { fleet.group.now - lastMessage }

  init(at position: Int, for peer: FleetPeer, in fleet: Fleet) {
    self.position = position
    self.peer = peer
    self.fleet = fleet
  }

  func open(_ bytes: ByteBuffer) throws {
    guard let replica = fleet.group.replica(position) else { return end(.retry(.unreachable)) }
    try step {
      guard case .hello(let hello) = try SyncMessage(decoding: bytes) else {
        return end(.rejected("no hello"))
      }
      guard replica.groupTime(at: fleet.group.now) != nil else {
        let leader = replica.status.raft.leader
        return end(.retry(leader == .none ? .unavailable : .notLeader(Int(leader.rawValue) - 1)))
      }
      guard admit() else { return end(.retry(.unavailable)) }
      fleet.group.view(of: hello.keyspace, at: position) { [self] view in
        try step {
          let session = ServerSession(
            hello, try ReplicaContent(view.get(), keyspace: hello.keyspace), on: self, in: fleet)
          self.session = session
          try session.start()
        }
      }
    }
  }

  func receive(_ bytes: ByteBuffer) throws { try step { try session?.receive(SyncMessage(decoding: bytes)) } }

  func end(_ end: End) {
    guard !exchange(&hasEnded, with: true) else { return }
    session = nil
    if isAdmitted { fleet.transfers[position].removeAll { $0 === self } }
    let pushback = fleet.pushback(after: end, at: position)
    peer.transmit(on: self) { try self.peer.ended(self, end, pushback: pushback) }
  }

  private func admit() -> Bool {
    if fleet.transfers[position].count >= SessionLimits.sessions {
      let now = fleet.group.now
      let running = fleet.transfers[position]
      guard let idlest = running.min(by: { $0.lastMessage < $1.lastMessage }),
        now - idlest.lastMessage >= SessionLimits.idleGrace
      else {
        fleet.report[.full] += 1
        return false
      }
      fleet.report[.evicted] += 1
      idlest.end(.retry(.unavailable))
    }
    fleet.transfers[position].append(self)
    isAdmitted = true
    return true
  }

  fileprivate func send(_ message: SyncMessage) {
    let bytes = message.encode()
    peer.transmit(on: self) { try self.peer.receive(bytes, from: self) }
  }

  fileprivate func propose(_ command: Command, _ done: @escaping (Applied) throws -> Void) {
    fleet.group.propose(command, at: position) { [self] result in
      try step {
        let applied = try result.get()
        if case .refused = applied.outcome { end(.refused) } else { try done(applied) }
      }
    }
  }

  /// Ends the call on the errors that a server reports to its client. Any other error ends the run.
  private func step(_ body: () throws -> Void) throws {
    guard !hasEnded else { return }
    lastMessage = fleet.group.now
    do {
      try body()
    } catch is ReplicaError {
      end(.retry(.unavailable))
    } catch  where error is WireError || error is SyncProtocolError {
      end(.rejected("\(error)"))
    }
  }
}

/// Performs the actions of a sender for a pull, or of a receiver for a push.
private final class ServerSession {
  private let hello: Hello
  private let content: ReplicaContent
  private unowned let call: FleetTransfer
  private unowned let fleet: Fleet
  private var sender: SyncSender?
  private var planned: [PlannedOperation] = []
  private var receiver: SyncReceiver?
  private var reader: ChunkReader?
  private var fence = LogIndex.zero

  init(_ hello: Hello, _ content: ReplicaContent, on call: FleetTransfer, in fleet: Fleet) {
    self.hello = hello
    self.content = content
    self.call = call
    self.fleet = fleet
  }

  func start() throws {
    let id = hello.session ?? SessionID(using: &fleet.random)
    guard hello.role == .sender else {
      sender = SyncSender(
        .init(keyspace: hello.keyspace, kind: content.keyspace?.kind, session: id, tree: content.tree))
      try perform(sender?.start())
      return try receive(.hello(hello))
    }
    try hello.check(is: .sender, of: hello.keyspace, kind: .plain)
    call.propose(.openSession(SessionOpening(id, resumes: hello.resumes))) { [self] applied in
      guard case .opened(let record) = applied.outcome else {
        preconditionFailure("a session was opened as \(applied.outcome)")
      }
      var configuration = SyncReceiver.Configuration(
        keyspace: hello.keyspace, kind: .plain, tree: content.tree, salt: fleet.random.next())
      configuration.lastOrdinal = record.lastOrdinal
      configuration.conflicts = record.conflicts
      fence = record.fence
      receiver = SyncReceiver(configuration)
      reader = ChunkReader(firstOrdinal: record.lastOrdinal + 1)
      try perform(receiver?.start())
      try receive(.hello(hello))
    }
  }

  func receive(_ message: SyncMessage) throws {
    let actions = try sender?.receive(message) ?? receiver?.receive(message)
    guard case .chunk(let chunk) = message else { return try perform(actions) }
    try apply((reader?.receive(chunk) ?? [])[...], then: actions)
  }

  private func apply(_ runs: ArraySlice<OperationRun>, then actions: [SyncAction]?) throws {
    guard let run = runs.first else { return try perform(actions) }
    let isLost = fleet.options.loseWrites && fleet.random.oneIn(10)
    let batch = OperationBatch(
      keyspace: hello.keyspace, kind: .plain, session: hello.session, firstOrdinal: run.firstOrdinal,
      fence: fence,
      operations: isLost ? .none : run.operations)
    let proposed = fleet.group.now
    call.propose(.operations(batch)) { [self] applied in
      guard case .advanced(let advance) = applied.outcome else {
        preconditionFailure("a batch was applied as \(applied.outcome)")
      }
      fleet.report.commits.append(fleet.group.now - proposed)
      try perform(
        receiver?.applied(through: run.lastOrdinal, index: applied.index, conflicts: advance.record.conflicts)
      )
      try apply(runs.dropFirst(), then: actions)
    }
  }

  private func perform(_ actions: [SyncAction]?) throws {
    for action in actions ?? [] {
      switch action {
      case .send(let message): call.send(message)
      case .readRecords(let request):
        let (records, isEnd) = try content.read(request)
        try perform(
          sender?.recordsRead(request.id, records, isEnd: isEnd)
            ?? receiver?.recordsRead(request.id, records, isEnd: isEnd))
      case .plan(let operations): planned += operations
      case .seal: if sender == nil { seal() } else { try sendPatch() }
      case .finish: call.end(.done)
      }
    }
  }

  private func sendPatch() throws {
    let operations = exchange(&planned, with: [])
    var writer = ChunkWriter()
    writer.append(try EncodedOperations(reading: operations, from: content, overwrites: false))
    try perform(sender?.operationsTaken(operations.count))
    for chunk in try writer.endPatch() { call.send(.chunk(chunk)) }
  }

  private func seal() {
    call.propose(.seal(hello.keyspace)) { [self] applied in
      guard let view = applied.view else { preconditionFailure("a seal was applied without its view") }
      let tree = try ReplicaContent(view, keyspace: hello.keyspace).tree
      try perform(receiver?.sealed(tree: tree, index: applied.index, salt: fleet.random.next()))
    }
  }
}
