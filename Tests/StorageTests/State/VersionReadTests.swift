import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite("Reads of versioned keyspaces")
struct VersionReadTests {
  private let directory = TemporaryDirectory()

  @Test("every read shows a published version, whatever is being written", arguments: EngineKind.allCases)
  func randomHistory(kind: EngineKind) throws {
    for seed in Seed.chosen(count: kind == .memory ? 8 : 1) {
      var site = try Site(kind.make(in: directory, "state \(seed.number)").open(), seed: seed.number)
      do {
        for _ in 0..<40 {
          try site.step()
          try site.checkReads()
        }
        try site.engine.requireSound()
      } catch {
        Issue.record("\(error); \(seed.replay("VersionReadTests"))")
        return
      }
    }
  }

  @Test("a keyspace reads as missing until its first version is published")
  func unpublished() throws {
    var site = try Site(EngineKind.memory.make(in: directory).open(), seed: 1, adopts: false)
    try site.write([bytes("key"): bytes("draft")])
    let view = try site.store.view()
    let record = try #require(view.stored.keyspace(named: .default))
    #expect(try view.stored.get(bytes("key"), in: record) == bytes("draft"))
    #expect(view.keyspaces.isEmpty && view.keyspace(named: KeyspaceName.default.history) == nil)
    #expect(try view.get(bytes("key"), in: record) == nil && view.position(of: record) == .empty)
    #expect(try site.store.get(bytes("key"), in: .default) == .absent(view.index))
    #expect(try site.store.get(bytes("key"), in: .default, blocking: false) == .wouldBlock)
  }

  @Test("an old value that is not the one that was saved is damage", arguments: [false, true])
  func wrongOldValue(isMissing: Bool) throws {
    let (key, old) = (bytes("key"), [UInt8](repeating: 1, count: 2000))
    var site = try Site(EngineKind.memory.make(in: directory).open(), seed: 1, adopts: false)
    try site.write([key: old])
    try site.publish()
    try site.write([key: bytes("draft")])
    var hash = SHA256()
    let saved = HistoryKey.value(EntryDigest.of(key: key, value: old, using: &hash), savedIn: .first)
    try site.tamper(saved, isMissing ? nil : old.map { $0 + 1 }, in: KeyspaceName.default.history)
    let view = try site.store.view()
    let record = try #require(view.keyspace(named: .default))
    #expect(#expect(throws: StorageError.self) { try view.get(key, in: record) }?.code == .damaged)
    #expect(#expect(throws: StorageError.self) { try view.values(of: [key], in: record) }?.code == .damaged)
    #expect(try site.damageCount() == 1)
  }

  @Test("entries that do not have the published root are damage", arguments: [false, true])
  func wrongRoot(hasDraft: Bool) throws {
    var site = try Site(EngineKind.memory.make(in: directory).open(), seed: 1, adopts: false)
    try site.write([bytes("key"): bytes("value")])
    try site.publish()
    if hasDraft { try site.write([bytes("key"): bytes("draft")]) }
    try site.tamper(bytes("stray"), [], in: .default)
    let view = try site.store.view()
    let record = try #require(view.keyspace(named: .default))
    #expect(#expect(throws: StorageError.self) { try view.tree(of: record) }?.code == .damaged)
    #expect(try site.damageCount() == 1)
  }

  /// Publishes the keys a, b and c, and then deletes b.
  /// - Returns: the closed state, and the entry that b had.
  private func closedSite() throws -> (image: EngineImage, deleted: [UInt8]) {
    let image = EngineImage()
    var site = try Site(MemoryEngine("memory", opening: image), seed: 1, adopts: false)
    try site.write([bytes("a"): [1], bytes("b"): [2], bytes("c"): [3]])
    try site.publish()
    var entry: [UInt8]?
    let key: [UInt8] = [1, 0, 0, 0, 1] + bytes("b")
    _ = try key.withUnsafeBytes { try site.engine.latest.read($0) { entry = Array($0) } }
    try site.write([bytes("b"): nil])
    try site.publish()
    try site.store.close()
    return (image, try #require(entry))
  }

  @Test("a stray entry does not join a head that cannot be read")
  func strayEntryAndReadError() throws {
    let (image, deleted) = try closedSite()
    try MemoryEngine("memory", opening: image).alter([([1, 0, 0, 0, 1] + bytes("b"), deleted)])
    let unreadable = UnreadableRecord([2, 0, 0, 0, 1] + bytes("a"), .io)
    let store = try StateStore.open(on: MemoryEngine("memory", opening: image, faults: unreadable.faults))
    let record = try #require(store.keyspace(named: .default))
    let rest = KeyRange(from: bytes("b"), to: nil)
    #expect(throws: StorageError.self) { try store.view().searchForLostDigests(in: rest, of: record) }
    _ = try store.beginRefresh()
    #expect(unreadable.failures == 1)

    unreadable.heal()
    #expect(try store.refreshedView().tree(of: record).count == 2)
  }

  @Test(
    "the published root tells whether a record is missing behind an unreadable value",
    arguments: [false, true])
  func unreadableValue(isRecordLost: Bool) throws {
    let (image, _) = try closedSite()
    if isRecordLost {
      try MemoryEngine("memory", opening: image).alter([([2, 0, 0, 0, 1] + bytes("c"), nil)])
    }
    let unreadable = UnreadableRecord([1, 0, 0, 0, 1] + bytes("a"), .damaged)
    let store = try StateStore.open(on: MemoryEngine("memory", opening: image, faults: unreadable.faults))
    let record = try #require(store.keyspace(named: .default))
    let error = try store.refreshedView().searchForLostDigests(in: .all, of: record)
    #expect(unreadable.failures > 0)
    #expect(error == (isRecordLost ? unreadable.error : nil))
  }
}

/// A versioned keyspace, and a model of what each of its versions holds.
private struct Site {
  typealias Content = [[UInt8]: [UInt8]]

  private struct Broken: Error, CustomStringConvertible {
    let description: String
  }

  /// Short keys, keys that are prefixes of others, and keys that do not fit behind a layer's prefix.
  private static let keys: [[UInt8]] =
    (0..<150).map { bytes("k\($0)") } + [[0], [0xff], [0xff, 0xff], bytes("k1") + [0]]
    + [Limits.keyBytes - 10, Limits.keyBytes - 9, Limits.keyBytes].map { [UInt8](repeating: 0x6b, count: $0) }

  let engine: any StateEngine
  let store: StateStore
  private var random: SplitMix64
  private var versions: [VersionNumber: Content] = [:]
  private var stored: Content = [:]
  private var draft: SessionRecord?

  init(_ engine: any StateEngine, seed: UInt64, adopts: Bool? = nil) throws {
    self.engine = engine
    store = try StateStore.open(on: engine)
    random = SplitMix64(seed: seed)
    try apply(.featureLevel(.versions))
    if adopts ?? seed.isMultiple(of: 2) {
      let batch = OperationBatch(keyspace: .default, kind: .plain, operations: try change(randomChanges()))
      try apply(.operations(batch))
      // The content stays visible until it is the first version.
      versions[.first] = stored
    }
    try apply(.enable(.plain, note()))
    if stored.isEmpty { versions = [:] }
    try checkReads()
  }

  // MARK: Changes

  mutating func step() throws {
    let state = try state()
    let retained = state.retained.randomElement(using: &random)
    let choice = Int.random(in: 0..<12, using: &random)
    if let job = state.job {
      return try advance(job, of: state)
    } else if choice < 4 || draft == nil && choice < 6 {
      try write(randomChanges())
    } else if choice < 8, draft != nil {
      try publish()
    } else if choice == 8, draft != nil, let head = state.head {
      try apply(.discard(interrupts: true))
      (draft, stored) = (nil, versions[head] ?? [:])
    } else if choice < 9, draft == nil, let retained {
      try apply(.revert(to: .number(retained), .any, note()))
      stored = versions[retained] ?? [:]
    } else if choice == 9, let retained, let tag = VersionTag("tag\(store.appliedIndex.rawValue % 2)") {
      try apply(.tag(.number(retained), tag, moves: true))
    } else if choice == 10 {
      try apply(.keep(.random(in: 1...4, using: &random)))
    } else {
      try apply(.step(.forget))
    }
    if Bool.random(using: &random) { _ = try store.refreshedView() }
  }

  private mutating func advance(_ job: VersionJob, of state: VersionState) throws {
    if let work = state.pendingWork, work != .forget {
      try apply(.step(work))
    } else {
      try record(apply(.finish(job: job.id, expectedPosition(stored))))
    }
  }

  private mutating func randomChanges() -> [[UInt8]: [UInt8]?] {
    var changes: [[UInt8]: [UInt8]?] = [:]
    for key in Self.keys.shuffled(using: &random).prefix(Bool.random(using: &random) ? 3 : 100) {
      // Few values, so that keys often return to an earlier one.
      let choice = Int.random(in: 0..<4, using: &random)
      changes.updateValue([nil, [], [7], [UInt8](repeating: 9, count: 1001)][choice], forKey: key)
    }
    return changes
  }

  private mutating func change(_ changes: [[UInt8]: [UInt8]?]) throws -> EncodedOperations {
    for (key, value) in changes { stored[key] = value }
    return try EncodedOperations(
      changes.sorted { KeyOrder.precedes($0.key, $1.key) }.map {
        Operation(key: $0.key, change: $0.value.map { .put(value: $0) } ?? .delete)
      })
  }

  mutating func write(_ changes: [[UInt8]: [UInt8]?]) throws {
    if draft == nil {
      let identity = DraftIdentity(root: MerkleTree().root, options: [])
      let opening = DraftOpening(session: note().session, kind: .plain, writer: "test", identity: identity)
      if case .opened(let session) = try apply(.begin(opening)) { draft = session }
    }
    let session = try #require(draft)
    let batch = OperationBatch(
      keyspace: .default, kind: .plain, session: session.id, firstOrdinal: session.lastOrdinal + 1,
      fence: session.fence, operations: try change(changes))
    if case .advanced(let advance) = try apply(.draft(batch)) { draft = advance.record }
  }

  mutating func publish() throws {
    let session = try #require(draft)
    draft = nil
    let publication = Publication(
      note: VersionNote(session: session.id, time: 0, writer: "test"), fence: session.fence,
      lastOrdinal: session.lastOrdinal, position: expectedPosition(stored))
    try record(apply(.publish(publication)))
  }

  /// Also checks what a watcher is told, which must not depend on whether the previous version is retained.
  private mutating func record(_ outcome: StateMachine.Outcome) throws {
    guard case .published(let version, isNew: true) = outcome else { return }
    versions[version.number] = stored
    let previous = version.number == .first ? nil : VersionNumber(version.number.rawValue - 1)
    let view = try store.view()
    let found = try changes {
      try view.changes(of: .default, since: previous, prefix: [], after: $0, limit: 7)
    }
    try require(
      found == Self.changes(from: previous.flatMap { versions[$0] } ?? [:], to: stored), "a publish")
  }

  /// Changes a stored entry without the state machine.
  func tamper(_ key: [UInt8], _ value: [UInt8]?, in name: KeyspaceName) throws {
    let keyspace = try #require(store.keyspace(named: name))
    let transaction = try store.transaction()
    if let value {
      let digest = Self.record(key, value).digest
      try transaction.put(key: key.span, value: value.span, digest: digest, in: keyspace)
    } else {
      try transaction.delete(key: key.span, in: keyspace)
    }
    try store.commit(transaction, appliedIndex: store.appliedIndex, term: Term(1))
  }

  private func note() -> VersionNote {
    VersionNote(session: SessionID(high: 1, low: store.appliedIndex.rawValue), time: 0, writer: "test")
  }

  private func state() throws -> VersionState { try #require(try store.view().versionState(of: .default)) }

  @discardableResult
  private func apply(_ action: VersionCommand.Action) throws -> StateMachine.Outcome {
    try apply(.version(VersionCommand(.default, action)))
  }

  @discardableResult
  private func apply(_ command: Command) throws -> StateMachine.Outcome {
    var machine = StateMachine()
    var transaction = try store.transaction()
    let outcome = try machine.apply(command, at: store.appliedIndex + 1, to: &transaction)
    if case .refused(let refusal) = outcome { throw Broken(description: "refused: \(refusal)") }
    try store.commit(transaction, appliedIndex: store.appliedIndex + 1, term: Term(1))
    return outcome
  }

  // MARK: Checks

  func damageCount() throws -> Int {
    let findings = Findings()
    var summary = StateInspection.Summary()
    try StateInspection.run(on: engine, &summary, findings: findings, meter: InspectionMeter())
    return findings.damageCount
  }

  mutating func checkReads() throws {
    let view = try store.view()
    let head = versions.max { $0.key < $1.key }?.value
    try require(view.keyspaces.map(\.name) == (head == nil ? [] : [.default]), "the keyspaces")
    try check(view, shows: head ?? [:])
    for key in Self.keys.shuffled(using: &random).prefix(10) {
      let expected: ReadResult = head?[key].map { .found($0, view.index) } ?? .absent(view.index)
      try require(store.get(key, in: .default) == expected, "a get without a view")
    }
    let retained = try state().retained
    guard let old = retained.randomElement(using: &random), let new = retained.randomElement(using: &random)
    else { return }
    try check(#require(try view.pinned(to: old, of: .default)), shows: versions[old] ?? [:])
    for number in versions.keys where !retained.contains(number) {
      try require(view.pinned(to: number, of: .default) == nil, "a forgotten version")
    }
    let prefix = randomPrefix()
    let found = try changes {
      try #require(try view.difference(of: .default, from: old, to: new, prefix: prefix, after: $0, limit: 7))
    }
    let expected = Self.changes(from: versions[old] ?? [:], to: versions[new] ?? [:])
    try require(found == expected.filter { $0.key.starts(with: prefix) }, "the difference")
  }

  private mutating func check(_ view: StateView, shows content: Content) throws {
    let keyspace = try #require(view.stored.keyspace(named: .default))
    let position = expectedPosition(content)
    try require(
      view.position(of: keyspace) == position && view.tree(of: keyspace).root == position.root, "the root")
    let entries = content.sorted { KeyOrder.precedes($0.key, $1.key) }
    try require(
      view.digests(in: keyspace, ranges: [([], nil)]) == entries.map { Self.record($0.key, $0.value) },
      "the digests")
    let sample = Array(Self.keys.shuffled(using: &random).prefix(20))
    try require(sample.map { try view.get($0, in: keyspace) } == sample.map { content[$0] }, "a get")
    try require(
      view.digests(in: keyspace, ranges: sample.map { ($0, $0 + [0]) })
        == sample.compactMap { key in content[key].map { Self.record(key, $0) } }, "digests in any order")
    let sorted = sample.sorted { KeyOrder.precedes($0, $1) }
    try require(view.values(of: sorted, in: keyspace) == sorted.map { content[$0] }, "the values")
    for keys in [sorted, sample] {
      try require(view.visitedValues(of: keys, in: keyspace) == keys.map { content[$0] }, "a batch of values")
    }
    let prefix = randomPrefix()
    var scanned = ScanPage(entries: [], isLast: false)
    while !scanned.isLast {
      let page = try view.scan(
        in: keyspace, prefix: prefix, after: scanned.entries.last?.key, maximumEntries: 30, maximumBytes: .max
      )
      scanned = ScanPage(entries: scanned.entries + page.entries, isLast: page.isLast)
    }
    let expected = entries.filter { $0.key.starts(with: prefix) }
    try require(scanned.entries == expected.map { .init(key: $0.key, value: $0.value) }, "a scan")
  }

  private mutating func randomPrefix() -> [UInt8] {
    [[], [], bytes("k1"), bytes("kk"), [0xff]][.random(in: 0..<5, using: &random)]
  }

  private struct Change: Equatable {
    let key: [UInt8]
    let old: DigestRecord?
    let new: DigestRecord?
  }

  private func changes(_ page: (_ after: [UInt8]?) throws -> VersionDifference) throws -> [Change] {
    var changes: [Change] = []
    var last: [UInt8]?
    repeat {
      let next = try page(last)
      changes += next.changes.map { Change(key: $0.key, old: $0.old, new: $0.new) }
      last = next.last
    } while last != nil
    return changes
  }

  private static func changes(from old: Content, to new: Content) -> [Change] {
    Set(old.keys).union(new.keys).filter { old[$0] != new[$0] }.sorted { KeyOrder.precedes($0, $1) }.map {
      key in
      Change(key: key, old: old[key].map { record(key, $0) }, new: new[key].map { record(key, $0) })
    }
  }

  private static func record(_ key: [UInt8], _ value: [UInt8]) -> DigestRecord {
    var hash = SHA256()
    return DigestRecord(
      key: key, digest: EntryDigest.of(key: key, value: value, using: &hash), valueBytes: value.count)
  }

  private func require(_ condition: Bool, _ what: String) throws {
    guard condition else { throw Broken(description: "\(what) at index \(store.appliedIndex.rawValue)") }
  }
}
