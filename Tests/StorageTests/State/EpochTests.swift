import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite struct EpochTests {
  private let directory = TemporaryDirectory()

  private static func id(_ number: Int) -> EpochID { EpochID(high: 7, low: UInt64(number)) }

  private func apply(_ commands: [Command], term: Term, to store: StateStore) throws {
    var machine = StateMachine()
    var transaction = try store.transaction()
    var index = store.appliedIndex
    for command in commands {
      index = index + 1
      _ = try machine.apply(Command(decoding: command.encode()), at: index, to: &transaction)
    }
    try store.commit(transaction, appliedIndex: index, term: term)
  }

  /// Applies a term of ten entries. A leader without an epoch begins with a no-op.
  private func lead(_ store: StateStore, epoch: Int?) throws {
    let term = store.appliedTerm.next
    let first =
      epoch.map {
        store.history.epochs.commands(beginning: Self.id($0), term: term, after: store.appliedTerm)
      }
      ?? [.noop]
    try apply(first + Array(repeating: .noop, count: 10 - first.count), term: term, to: store)
  }

  private func store(ledBy epochs: [Int?]) throws -> StateStore {
    let store = try StateStore.open(on: EngineKind.memory.make(in: directory).open())
    for epoch in epochs { try lead(store, epoch: epoch) }
    return store
  }

  @Test(
    "an index is in the past only if its epoch reached it",
    arguments: [
      ([1, 2], 10, 1, Ancestry.shared), ([1, 2], 20, 2, .shared), ([1, 2], 5, 2, .shared),
      // The state was put back to index 10, and epoch 2 or a longer epoch 1 was lost.
      ([1, 3], 11, 1, .diverged), ([1, 3], 15, 2, .diverged), ([1, 3], 99, 1, .diverged),
      ([1, 3], 21, 3, .ahead), ([1, 3], 21, 4, .ahead), ([nil, 2], 5, 1, .diverged), ([nil], 5, 1, .diverged),
      // A leader of a release without epochs.
      ([1, nil], 15, 1, .unknown), ([1, nil, 2], 15, 1, .unknown), ([1, nil, 2], 21, 1, .diverged),
      ([1, nil, 2], 25, 2, .shared), ([1, 2, nil], 10, 1, .shared), ([1], 5, nil, .unknown),
      ([1], 11, nil, .ahead),
    ] as [([Int?], UInt64, Int?, Ancestry)])
  func ancestry(leaders: [Int?], index: UInt64, epoch: Int?, expected: Ancestry) throws {
    let store = try store(ledBy: leaders)
    #expect(store.ancestry(of: LogIndex(index), in: epoch.map(Self.id)) == expected)
  }

  @Test("epochs outlive their sessions and a restart, and create no keyspace")
  func durable() throws {
    let first = try StateStore.open(directory.path + "/state")
    for epoch in [nil, 1, 2] { try lead(first, epoch: epoch) }
    let late = LogTime(milliseconds: 1 << 40)
    let expiry = SessionExpiry(now: late, idleSince: late, usedBefore: .maximum, forgetBefore: late)
    try apply([.expireSessions(expiry)], term: first.appliedTerm, to: first)
    try first.close()
    let store = try StateStore.open(directory.path + "/state")
    #expect(store.sessions.records == 0 && store.keyspaces.isEmpty && store.featureLevel == .base)
    let found = [10, 11, 20, 21, 31].map { store.epoch(at: LogIndex($0)) }
    #expect(found == [nil, Self.id(1), Self.id(1), Self.id(2), Self.id(2)])
  }

  @Test("leaders remove the oldest epochs, which are then forgotten and not diverged")
  func bounded() throws {
    let store = try store(ledBy: (1...EpochHistory.capacity + 5).map { $0 })
    #expect(store.history.epochs.epochs.count == EpochHistory.capacity + 1)
    #expect(store.ancestry(of: LogIndex(40), in: Self.id(4)) == .forgotten)
    #expect(store.ancestry(of: LogIndex(41), in: Self.id(4)) == .diverged)
    #expect(store.ancestry(of: LogIndex(41), in: Self.id(5)) == .shared)
  }

  @Test("a full disk and every feature level accept the entries that begin a term")
  func alwaysAccepted() throws {
    let history = try store(ledBy: (0...EpochHistory.capacity).map { $0 }).history.epochs
    let commands = history.commands(beginning: Self.id(999), term: Term(999), after: Term(998))
    #expect(commands.count == 2)
    #expect(commands.allSatisfy { $0.spaceDemand == .upkeep && $0.requiredLevel == .base })
  }

  @Test("a history id is read as it is written")
  func text() {
    let group = GroupID(high: 1, low: 2)
    for id in [HistoryID(group: group), HistoryID(group: group, epoch: Self.id(3))] {
      #expect(HistoryID(id.description) == id)
    }
    for text in ["", "-", "\(group)-", "\(group)-1", "\(group)-\(group)-\(group)"] {
      #expect(HistoryID(text) == nil)
    }
  }

  @Test("a watcher skips a forced survivor's gap only from the last entry that the survivor had")
  func forcedGap() throws {
    let store = try store(ledBy: [1])
    let base = LogIndex(1 << 41)
    try apply([Epoch.opening(Self.id(2), term: Term(2), after: Term(1))], term: Term(2), to: store)
    try store.commit(try store.transaction(), appliedIndex: base, term: Term(2))
    try lead(store, epoch: 3)
    #expect(store.ancestry(of: LogIndex(10), in: Self.id(1)) == .shared)
    #expect(store.ancestry(of: LogIndex(11), in: Self.id(1)) == .diverged)
    let epochs = store.history.epochs
    #expect(epochs.continuation(of: LogIndex(10)) == base)
    for index in [.zero, LogIndex(9), base, base + 5] { #expect(epochs.continuation(of: index) == index) }
  }
}
