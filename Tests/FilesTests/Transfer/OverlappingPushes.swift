import StreamDiffCore
@testable import FilesSupport
import StreamDiffSession

/// Pushes of different trees into one directory keyspace, all at once: opened, cut, resumed, killed and given up in
/// an order that a seed says, with the machines that serve and no task. After each log entry the keyspace is read as
/// a pull reads it: that succeeds, and each path is what somebody pushed.
struct OverlappingPushes: ~Copyable {
  /// Former mistakes, which the test has to find.
  enum Mistake: CaseIterable {
    /// Sessions write whenever they like.
    case noTurns
    /// A record comes before the entry that had its name is deleted.
    case replacementsFirst
    /// A directory goes before what it holds.
    case directoriesFirst
    /// Pieces are deleted while records still list them.
    case contentsFirst
  }

  struct Broken: Error, CustomStringConvertible {
    let description: String
  }

  /// A process that pushes one tree, over as many connections as it takes.
  private struct Push {
    let id: SessionID
    let source: PushedTree
    var fence = LogIndex.zero
    /// What this connection still has to bring.
    var waiting: ArraySlice<PlannedOperation> = []
    var next = Ordinal(1)
    /// Batches on their way: they arrive in order, also when their sender is gone.
    var inFlight: [OperationBatch] = []
    var isOpen = false
    var hasBegun = false
  }

  static let name = KeyspaceName("site")!

  private(set) var store = PushStore()
  private(set) var finished = 0
  private(set) var refused = 0
  private var machine = StateMachine()
  private var random: SplitMix64
  private var index = LogIndex.zero
  private var now = LogTime.zero
  private var pushes: [Push] = []
  private var late: [OperationBatch] = []
  private var versions: [[UInt8]: Set<PushedTree.File>] = [:]
  /// The root of the tree that was pushed last.
  private var last: Digest?
  private let mistake: Mistake?

  init(seed: UInt64, mistake: Mistake? = nil) {
    random = SplitMix64(seed: seed)
    self.mistake = mistake
  }

  mutating func run(steps: Int) throws {
    for _ in 0..<steps { try step() }
    // In the end a single push finishes.
    now = now + KeyspaceWriter.timeout
    pushes = []
    begin()
    while !pushes.isEmpty { try go(0) }
    guard store.root == last else { throw Broken(description: "the last push is not there") }
  }

  private mutating func begin() {
    let source = PushedTree(using: &random)
    for (path, file) in source.files { versions[path, default: []].insert(file) }
    last = source.tree.root
    pushes.append(Push(id: SessionID(using: &random), source: source))
  }

  private mutating func step() throws {
    now = now + .milliseconds(Int.random(in: 0...200, using: &random))
    if pushes.count < 3, Int.random(in: 0..<8, using: &random) == 0 { begin() }
    if !late.isEmpty, Int.random(in: 0..<4, using: &random) == 0 {
      _ = try apply(.operations(late.removeFirst()))
    }
    guard !pushes.isEmpty else { return }
    let pushIndex = Int.random(in: 0..<pushes.count, using: &random)
    switch Int.random(in: 0..<60, using: &random) {
    case 0:  // killed
      late += pushes.remove(at: pushIndex).inFlight
    case 1:  // given up
      let push = pushes.remove(at: pushIndex)
      late += push.inFlight
      try leave(push)
    case 2, 3:  // cut: what is in flight may arrive, or not
      if Bool.random(using: &random) { late += pushes[pushIndex].inFlight }
      pushes[pushIndex].inFlight = []
      pushes[pushIndex].isOpen = false
    case 4:  // silent for long
      now = now + KeyspaceWriter.timeout
    default: try go(pushIndex)
    }
  }

  /// One step of a push towards its end.
  private mutating func go(_ pushIndex: Int) throws {
    guard pushes[pushIndex].isOpen else { return try open(pushIndex) }
    if !pushes[pushIndex].inFlight.isEmpty, pushes[pushIndex].waiting.isEmpty || Bool.random(using: &random) {
      let batch = pushes[pushIndex].inFlight.removeFirst()
      guard case .refused = try apply(.operations(batch)) else { return }
      // Its turn is over: it begins again, another session with the same tree.
      refused += 1
      pushes[pushIndex] = Push(id: SessionID(using: &random), source: pushes[pushIndex].source)
      return
    }
    guard pushes[pushIndex].waiting.isEmpty else { return try send(pushIndex) }
    guard store.root != pushes[pushIndex].source.tree.root else {
      finished += 1
      return try leave(pushes.remove(at: pushIndex))
    }
    // Another may have had its turn meanwhile: what is planned now shows that.
    guard mistake != nil || store.writer(of: Self.name)?.session != pushes[pushIndex].id else {
      throw Broken(description: "the only writer's push did not come out")
    }
    pushes[pushIndex].waiting = try plan(pushes[pushIndex])[...]
  }

  private mutating func open(_ pushIndex: Int) throws {
    let push = pushes[pushIndex]
    guard store.root != push.source.tree.root else {
      finished += 1
      pushes.remove(at: pushIndex)
      return
    }
    let writes = mistake == .noTurns ? nil : WriterRequest(Self.name, writer: "test")
    let opening = SessionOpening(push.id, resumes: push.hasBegun, writes: writes)
    guard case .opened(let record) = try apply(.openSession(opening)) else {
      refused += 1
      return
    }
    (pushes[pushIndex].isOpen, pushes[pushIndex].hasBegun) = (true, true)
    (pushes[pushIndex].fence, pushes[pushIndex].next) = (record.fence, record.lastOrdinal + 1)
    pushes[pushIndex].waiting = try plan(pushes[pushIndex])[...]
  }

  private mutating func send(_ pushIndex: Int) throws {
    let count = min(pushes[pushIndex].waiting.count, .random(in: 1...4, using: &random))
    let source = pushes[pushIndex].source
    let operations = pushes[pushIndex].waiting.prefix(count).map { operation in
      Operation(
        key: operation.key, expectation: operation.expectation,
        change: operation.change == .delete ? .delete : .put(value: source.entries[operation.key] ?? []))
    }
    pushes[pushIndex].waiting.removeFirst(count)
    pushes[pushIndex].inFlight.append(
      OperationBatch(
        keyspace: Self.name, kind: .directory, session: pushes[pushIndex].id,
        firstOrdinal: pushes[pushIndex].next,
        fence: pushes[pushIndex].fence, operations: try EncodedOperations(operations)))
    pushes[pushIndex].next = pushes[pushIndex].next + UInt64(count)
  }

  private mutating func leave(_ push: Push) throws {
    _ = try apply(.leave(WriterLeave(Self.name, session: push.id, fence: push.fence)))
  }

  // MARK: The log

  private mutating func apply(_ command: Command) throws -> StateMachine.Outcome {
    index = index + 1
    let outcome = machine.apply(command.stamped(at: now), at: index, to: &store)
    for (path, file) in try PushedTree.read(store.values) {
      guard versions[path]?.contains(file) == true else {
        throw Broken(description: "\(printable(path)) at \(index.rawValue) is what nobody pushed")
      }
    }
    return outcome
  }

  // MARK: The comparison

  /// What a sender brings in a round, in its order.
  private mutating func plan(_ push: Push) throws -> [PlannedOperation] {
    var rules = PlanRules()
    rules.deletions = .allowed
    var sorter = DirectorySorter(push.source, rules)
    var now: [PlannedOperation] = []
    var later: [SortedOperations.Stage: [PlannedOperation]] = [:]
    func take(_ sorted: SortedOperations) {
      now += sorted.now.map(\.operation)
      for (operation, stage) in sorted.later { later[stage, default: []].append(operation) }
    }
    try compare(push) { take(try sorter.sort($0)) }
    take(sorter.finish())
    var stages = SortedOperations.Stage.allCases
    switch mistake {
    case .replacementsFirst: stages = [.replacements, .removals, .contents]
    case .contentsFirst: stages = [.contents, .removals, .replacements]
    case .directoriesFirst: later[.removals]?.sort { $0.key.lexicographicallyPrecedes($1.key) }
    case .noTurns, nil: break
    }
    // Until too many deletions are ruled out everything waits; the order stays.
    return now + stages.flatMap { later[$0] ?? [] }
  }

  /// Both machines of a session, up to the end of the patch.
  private mutating func compare(_ push: Push, _ take: ([PlannedOperation]) throws -> Void) throws {
    let target = store.content
    var sender = SyncSender(
      SyncSender.Configuration(
        keyspace: Self.name, kind: .directory, session: push.id, tree: push.source.tree))
    var receiver = SyncReceiver(
      SyncReceiver.Configuration(
        keyspace: Self.name, kind: .directory, tree: target.tree, salt: random.next()))
    var actions = sender.start().map { (true, $0) } + receiver.start().map { (false, $0) }
    while !actions.isEmpty {
      let (isSender, action) = actions.removeFirst()
      switch action {
      case .send(let message):
        actions +=
          isSender
          ? try receiver.receive(message).map { (false, $0) } : try sender.receive(message).map { (true, $0) }
      case .readRecords(let request):
        let records = isSender ? push.source.records : target.records
        let page = request.ranges.flatMap { PushedTree.page(of: records, from: $0.lower, to: $0.upper) }
        actions +=
          isSender
          ? sender.recordsRead(request.id, page, isEnd: true).map { (true, $0) }
          : try receiver.recordsRead(request.id, page, isEnd: true).map { (false, $0) }
      case .plan(let operations):
        try take(operations)
        actions += sender.operationsTaken(operations.count).map { (true, $0) }
      case .seal, .finish: return
      }
    }
  }
}

/// A state of one keyspace, in memory.
struct PushStore: StateTransaction {
  private(set) var values: [[UInt8]: [UInt8]] = [:]
  private var digests: [[UInt8]: Digest] = [:]
  private var keyspace: KeyspaceRecord?
  private var table = SessionTable()
  private var records: [SessionID: SessionRecord] = [:]
  private var writer: KeyspaceWriter?

  var content: (records: [DigestRecord], tree: MerkleTree) {
    var builder = MerkleTreeBuilder()
    let records = digests.sorted { $0.key.lexicographicallyPrecedes($1.key) }.map { key, digest in
      DigestRecord(key: key, digest: digest, valueBytes: values[key]?.count ?? 0)
    }
    for record in records {
      builder.append(key: record.key, digest: record.digest, valueBytes: record.valueBytes)
    }
    return (records, builder.finish())
  }

  var root: Digest { content.tree.root }

  func keyspace(named name: KeyspaceName) throws(Never) -> KeyspaceRecord? { keyspace }
  mutating func createKeyspace(_ name: KeyspaceName, kind: KeyspaceKind) throws(Never) -> KeyspaceRecord {
    let record = KeyspaceRecord(id: 1, name: name, kind: kind)
    keyspace = record
    return record
  }
  func digest(of key: Span<UInt8>, in keyspace: KeyspaceRecord) throws(Never) -> Digest? {
    digests[Self.copy(key)]
  }
  mutating func put(
    key: Span<UInt8>, value: Span<UInt8>, digest: Digest, in keyspace: KeyspaceRecord
  ) throws(Never) {
    (values[Self.copy(key)], digests[Self.copy(key)]) = (Self.copy(value), digest)
  }
  mutating func delete(key: Span<UInt8>, in keyspace: KeyspaceRecord) throws(Never) {
    (values[Self.copy(key)], digests[Self.copy(key)]) = (nil, nil)
  }
  func sessionTable() throws(Never) -> SessionTable { table }
  mutating func setSessionTable(_ table: SessionTable) throws(Never) { self.table = table }
  func session(_ id: SessionID) throws(Never) -> SessionRecord? { records[id] }
  mutating func put(_ record: SessionRecord) throws(Never) { records[record.id] = record }
  mutating func remove(_ record: SessionRecord) throws(Never) { records[record.id] = nil }
  func sessions(usedBefore time: LogTime, limit: Int) throws(Never) -> [SessionRecord] { [] }
  func writer(of keyspace: KeyspaceName) throws(Never) -> KeyspaceWriter? { writer }
  mutating func setWriter(_ writer: KeyspaceWriter?, of keyspace: KeyspaceName) throws(Never) {
    self.writer = writer
  }
  var drops = DropHistory()
  var controls = ControlTable()
  var featureLevel = FeatureLevel.base
  func removeKeyspace(_: KeyspaceRecord) throws(Never) { preconditionFailure("a push drops no keyspace") }
  func value(of key: [UInt8], in: KeyspaceRecord) throws(Never) -> [UInt8]? { values[key] }
  func entries(in: KeyspaceRecord, from: [UInt8], below: [UInt8], limit: Int) throws(Never)
    -> [(key: [UInt8], value: [UInt8])]
  { preconditionFailure("an ordinary push scans no history") }
  func damage(_ detail: String) -> Never { preconditionFailure(detail) }
  func setMembers(_ members: GroupMembers) throws(Never) {}

  private static func copy(_ bytes: Span<UInt8>) -> [UInt8] { bytes.withUnsafeBufferPointer { Array($0) } }
}
