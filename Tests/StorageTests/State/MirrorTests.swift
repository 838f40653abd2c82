import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite struct MirrorTests {
  private let store: StateStore
  private let key = ControlKey(kind: .mirror, keyspace: .default)
  private let session = SessionID(high: 0, low: 2)
  private let position = MirrorPosition(index: LogIndex(7), time: 0x0605_0403_0201)
  private let origin = MirrorOrigin(
    MirrorIdentity(group: GroupID(high: 0, low: 3)), keyspaceID: 4, kind: .plain, index: LogIndex(7))

  init() throws {
    store = try StateStore.open(on: MemoryEngine("state", opening: EngineImage()))
    try apply(.featureLevel(.control))
  }

  private var record: MirrorRecord {
    MirrorRecord(of: origin, client: SessionID(high: 0, low: 1), session: session, position: position)
  }

  @discardableResult
  private func apply(_ command: Command) throws -> StateMachine.Outcome {
    var machine = StateMachine()
    var transaction = try store.transaction()
    let outcome = try machine.apply(
      Command(decoding: command.encode()), at: store.appliedIndex + 1, to: &transaction)
    try store.commit(transaction, appliedIndex: store.appliedIndex + 1, term: Term(1))
    return outcome
  }

  /// Opens a session, and returns its first batch.
  private func open(_ id: SessionID, writes: WriterRequest? = nil) throws -> OperationBatch {
    try apply(.openSession(SessionOpening(id, writes: writes)))
    return OperationBatch(
      keyspace: .default, kind: .directory, session: id, fence: store.appliedIndex,
      operations: try EncodedOperations([Operation(key: [1], change: .put(value: [2]))]))
  }

  private func set(_ record: MirrorRecord?) throws {
    try apply(.control(ControlUpdate(key: key, expected: store.controls[key], value: record?.encode())))
  }

  @Test("the record and the last batch of a round have these bytes")
  func goldenBytes() throws {
    func id(_ last: UInt8) -> [UInt8] { Array(repeating: 0, count: 15) + [last] }
    let positionBytes: [UInt8] = [7, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6]
    let golden = Array([[1], id(1), id(2), positionBytes, [4, 0, 0, 0], id(3)].joined())
    #expect(record.encode() == golden)
    #expect(MirrorRecord(decoding: golden) == record)
    for length in golden.indices { #expect(MirrorRecord(decoding: Array(golden[..<length])) == nil) }

    let longest = try #require(KeyspaceName(String(repeating: "k", count: KeyspaceName.maximumBytes)))
    var batch = OperationBatch(keyspace: longest, kind: .plain, session: session, operations: .none)
    let expected: [UInt8] = [2, 15] + positionBytes + Command.operations(batch).encode().dropFirst(2)
    batch.mirrorPosition = position
    #expect(Command.operations(batch).encode() == expected)
    #expect(expected.count <= Command.overheadBytes)
    #expect(Command.operations(batch).requiredLevel == .control)
  }

  @Test("the position moves only with a batch that is applied")
  func positionCommitsWithBatch() throws {
    var batch = try open(session)
    try set(record)
    batch.mirrorPosition = MirrorPosition(index: LogIndex(9), time: 1)
    batch.firstOrdinal = Ordinal(2)
    try apply(.operations(batch))
    #expect(store.controls.mirror(of: .default)?.position == position)
    batch.firstOrdinal = Ordinal(1)
    try apply(.operations(batch))
    #expect(store.controls.mirror(of: .default)?.position == batch.mirrorPosition)
  }

  @Test("after a detach, late batches of the mirror and of the push before it are refused")
  func lateBatches() throws {
    let pushed = try open(SessionID(high: 9, low: 9), writes: WriterRequest(.default, writer: "push"))
    let mirrored = try open(session)
    try set(record)
    try set(nil)
    #expect(try apply(.operations(mirrored)) == .refused(.revoked))
    #expect(try apply(.operations(pushed)) == .refused(.revoked))
  }

  @Test("a keyspace with a migration cannot become a target")
  func migration() throws {
    try apply(
      .control(
        ControlUpdate(key: ControlKey(kind: .migration, keyspace: .default), expected: nil, value: [1])))
    try set(record)
    #expect(store.controls[key] == nil)
  }

  @Test("a single server is the same source after it has become a group")
  func grownSource() {
    let target = MirrorIdentity(group: GroupID(high: 5, low: 5))
    var grown = origin
    for (directory, isSame) in [(DirectoryID(high: 0, low: 3), true), (DirectoryID(high: 1, low: 3), false)] {
      let member = GroupMember(node: NodeID(1), directory: directory, address: "a:1")
      grown.identity = MirrorIdentity(GroupMembers(group: GroupID(high: 6, low: 6), members: [member]))
      #expect((grown.refusal(by: target, record: record) == nil) == isSame)
    }
  }

  @Test(
    "a round leads to its view, although the watch is ahead of the view or overflows",
    arguments: Seed.chosen(count: 100))
  func rounds(seed: Seed) {
    var random = SeededRandom(seed: seed.number)
    var backlog = MirrorBacklog(capacity: 1500)
    var views: [[[UInt8]: Int]] = [[:]]
    var position = 0
    var listed = 0
    func records(_ keys: [[UInt8]], at index: Int) -> [DigestRecord] {
      keys.compactMap { key in
        views[index][key].map { DigestRecord(key: key, digest: SHA256.digest([UInt8($0)]), valueBytes: $0) }
      }
    }
    for index in 1...1000 {
      let key = [UInt8(random.below(30))]
      views.append(views[index - 1])
      views[index][key] = random.oneIn(3) ? nil : random.below(3)
      backlog.touch(key, at: LogIndex(UInt64(index)))
      guard random.oneIn(8) else { continue }
      let end = max(position, index - random.below(5))
      defer { position = end }
      guard
        case .keys(let keys) = backlog.takeRound(
          after: LogIndex(UInt64(position)), through: LogIndex(UInt64(end)))
      else { continue }
      var target = views[position]
      let before = random.oneIn(2) ? records(keys, at: position) : nil
      for operation in PlannedOperation.netEffect(on: keys, before: before, after: records(keys, at: end)) {
        target[operation.key] = if case .put(let bytes) = operation.change { bytes } else { nil }
      }
      #expect(target == views[end], "\(seed.replay("MirrorTests"))")
      listed += 1
    }
    #expect(listed > 20)
  }
}
