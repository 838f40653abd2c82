import NIOCore
import Simulator
import StreamDiffCore
import StreamDiffService
import StreamDiffWire

/// One push or pull, over as many connections as the client's `Failover` allows.
final class FleetPeer {
  private enum Work {
    /// Sends one conditional put without a comparison. Applying it twice would be a conflict.
    case push
    case pull
    /// Sends these bytes as its hello. Some then keep the connection open.
    case fuzz(ByteBuffer, lingers: Bool)
  }

  /// The client's timeouts for a connection attempt, and for keepalive.
  private static let connectTimeout = Duration.seconds(2)
  private static let silenceTimeout = Duration.seconds(5)

  let number: Int
  private let id: Int
  private unowned let fleet: Fleet
  private let oneWayDelay: Duration
  private let began: Duration
  private let session: SessionID
  private var work: Work
  private var content: PeerContent
  private var failover: Failover<Int>
  private var resumes = false
  private var isAcknowledged = false
  /// The server's end of the current connection.
  private var transfer: FleetTransfer?
  private var receiver: SyncReceiver?
  private var reader: ChunkReader?

  static func entry(_ number: Int) -> (key: [UInt8], value: [UInt8]) {
    var random = SeededRandom(seed: UInt64(number))
    return (Array("peer/\(random.next())".utf8), random.bytes(64))
  }

  init(_ number: Int, id: Int, in fleet: Fleet) {
    self.number = number
    self.id = id
    self.fleet = fleet
    oneWayDelay = .microseconds(1000 + fleet.random.below(9000))
    began = fleet.group.now
    session = SessionID(using: &fleet.random)
    work = fleet.random.below(100) < fleet.options.writers ? .push : .pull
    content = fleet.random.oneIn(20) ? fleet.outdated : fleet.current
    failover = Failover(Array(fleet.group.positions))
    if fleet.random.oneIn(100) { work = .fuzz(mutated(hello()), lingers: fleet.random.oneIn(10)) }
  }

  // MARK: The connection

  func connect(to position: Int) {
    fleet.report[.attempts] += 1
    let transfer = FleetTransfer(at: position, for: self, in: fleet)
    self.transfer = transfer
    guard !fleet.isPartitioned(id) else { return cut(transfer, .unreachable, after: Self.connectTimeout) }
    let hello = hello()
    // The TCP handshake takes a round trip.
    fleet.group.after(oneWayDelay * 3) { try transfer.open(hello) }
  }

  /// Runs `arrival` at the other end of a connection, unless a partition has cut it.
  func transmit(on transfer: FleetTransfer, _ arrival: @escaping () throws -> Void) {
    guard !transfer.isCut else { return }
    guard !fleet.isPartitioned(id) else { return cut(transfer, .broken, after: Self.silenceTimeout) }
    fleet.group.after(oneWayDelay, arrival)
  }

  private func cut(_ transfer: FleetTransfer, _ failure: Failover<Int>.Failure, after timeout: Duration) {
    transfer.isCut = true
    fleet.report[.partitioned] += 1
    fleet.group.after(timeout) { try self.ended(transfer, .retry(failure)) }
  }

  private func send(_ message: SyncMessage) {
    guard let transfer else { return }
    let bytes = message.encode()
    transmit(on: transfer) { try transfer.receive(bytes) }
  }

  func ended(_ ended: FleetTransfer, _ end: FleetTransfer.End, pushback: Duration? = nil) throws {
    guard ended === transfer else { return }
    transfer = nil
    switch (end, work) {
    case (.retry(let failure), _):
      if let pushback { failover.pushedBack(by: pushback) }
      let step = failover.failed(
        failure, at: ended.position, now: fleet.group.now - began, using: &fleet.random)
      guard case .connect(let next, let wait) = step else { return finish(.failed) }
      fleet.group.after(wait) { self.connect(to: next) }
    case (.rejected, .fuzz):
      fleet.report[.rejected] += 1
      finish(.fuzzed)
    case (.rejected(let reason), _):
      throw Fleet.Violation(description: "a correct peer was rejected: \(reason)")
    case (.refused, _): finish(.failed)
    case (.done, _): throw Fleet.Violation(description: "the call of peer \(number) ended before its session")
    }
  }

  private func finish(_ result: FleetReport.Counter, closes: Bool = true) {
    if let transfer = transfer.take(), closes { transmit(on: transfer) { transfer.end(.done) } }
    fleet.finished(self)
    if case .fuzz = work { return fleet.report[.fuzzed] += 1 }
    fleet.report[result] += 1
    if result != .failed { fleet.report.syncs.append(fleet.group.now - began) }
  }

  // MARK: The session

  private func hello() -> ByteBuffer {
    switch work {
    case .fuzz(let bytes, _): return bytes
    case .push:
      var hello = Hello(role: .sender, keyspace: .default)
      hello.kind = .plain
      hello.session = session
      hello.resumes = resumes
      return SyncMessage.hello(hello).encode()
    case .pull:
      reader = nil
      receiver = SyncReceiver(
        .init(keyspace: Fleet.pulled, kind: .plain, tree: content.tree, salt: fleet.random.next()))
      guard case .send(let hello)? = receiver?.start().first else {
        preconditionFailure("a receiver begins with its hello")
      }
      return hello.encode()
    }
  }

  private func mutated(_ hello: ByteBuffer) -> ByteBuffer {
    var bytes = Array(buffer: hello)
    for _ in 0...fleet.random.below(3) {
      let offset = fleet.random.below(bytes.count)
      switch fleet.random.below(6) {
      case 0: bytes.removeSubrange((offset + 1)...)
      case 1: bytes.insert(contentsOf: fleet.random.bytes(8), at: offset)
      case 2: bytes[offset] = 0xff
      default: bytes[offset] ^= 1 << fleet.random.below(8)
      }
    }
    return ByteBuffer(bytes: bytes)
  }

  func receive(_ bytes: ByteBuffer, from sender: FleetTransfer) throws {
    guard sender === transfer else { return }
    let message = try SyncMessage(decoding: bytes)
    switch work {
    case .fuzz(_, let lingers): finish(.fuzzed, closes: !lingers)
    case .push: try push(after: message)
    case .pull: try pull(after: message)
    }
  }

  private func push(after message: SyncMessage) throws {
    switch message {
    case .hello(let hello):
      resumes = true
      var writer = ChunkWriter(firstOrdinal: hello.lastOrdinal + 1)
      if hello.lastOrdinal == .zero {
        guard !isAcknowledged else {
          throw Fleet.Violation(description: "a session lacks acknowledged write \(number)")
        }
        let (key, value) = Self.entry(number)
        try writer.append(put: key, expecting: .absent, value: value)
      }
      for chunk in try writer.endPatch() { send(.chunk(chunk)) }
    case .ack(let ack): try acknowledge(conflicts: ack.conflicts)
    case .sealResult(let result):
      try acknowledge(conflicts: result.conflicts)
      finish(.pushes)
    default: throw Fleet.Violation(description: "a pushing peer received \(message)")
    }
  }

  private func acknowledge(conflicts: UInt64) throws {
    guard conflicts == 0 else { throw Fleet.Violation(description: "write \(number) was applied twice") }
    if !exchange(&isAcknowledged, with: true) { fleet.acknowledged.append(number) }
  }

  private func pull(after message: SyncMessage) throws {
    let actions = try receiver?.receive(message)
    if case .chunk(let chunk) = message {
      if reader == nil { reader = ChunkReader() }
      for run in try reader?.receive(chunk) ?? [] {
        content.apply(run.operations.operations)
        fleet.report[.pulledChanges] += run.count
        try perform(receiver?.applied(through: run.lastOrdinal, index: .zero, conflicts: 0))
      }
    }
    try perform(actions)
  }

  private func perform(_ actions: [SyncAction]?) throws {
    for action in actions ?? [] {
      switch action {
      case .send(let message): send(message)
      case .readRecords(let request):
        let (records, isEnd) = try content.read(request)
        try perform(receiver?.recordsRead(request.id, records, isEnd: isEnd))
      case .seal: try perform(receiver?.sealed(tree: content.tree, index: .zero, salt: fleet.random.next()))
      case .plan: preconditionFailure("a receiver plans nothing")
      case .finish:
        guard content.tree.root == fleet.current.tree.root else {
          throw Fleet.Violation(description: "peer \(number) pulled the wrong content")
        }
        finish(.pulls, closes: false)
      }
    }
  }
}

extension ChunkWriter {
  /// Cuts all buffered operations into uncompressed chunks.
  mutating func endPatch() throws -> [Chunk] {
    var chunks: [Chunk] = []
    let settings = ChunkSettings(bytes: 64 << 10, encoding: .plain)
    while chunks.last?.isLast != true, let chunk = try nextChunk(settings: settings, ending: true) {
      chunks.append(chunk)
    }
    return chunks
  }
}
