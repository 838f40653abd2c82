import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Migration: TTLs and excluded patterns in the plan")
struct MigrationOptionsTests {
  private static let deadline = KeyDeadline(clamping: 5000)
  private static let inPlan: [UInt8] = [1, 1]
  private static let skipped: [UInt8] = [1, 3]
  private static let excluded: [UInt8] = [1, 2, 8]

  private static func plan(prefix: String = "", excluding globs: String...) -> MigrationPlan {
    MigrationPlan(
      store: "redis://s:1", origin: .store, prefix: Array(prefix.utf8), excluded: globs.map { Array($0.utf8) }
    )
  }

  private static func command(_ action: MigrationAction) -> Command {
    .migration(MigrationCommand(action, in: .default, epoch: .zero))
  }

  private static func start(_ plan: MigrationPlan) -> MigrationAction {
    .start(MigrationRecord(id: MigrationID(high: 1, low: 2), plan: plan, home: MigratingState.home))
  }

  private static func batch(_ operations: Operation..., to name: KeyspaceName = .default) throws -> Command {
    .operations(OperationBatch(keyspace: name, kind: .plain, operations: try EncodedOperations(operations)))
  }

  /// The group owns three keys with deadlines, of which the plan has one.
  private static func expiringState() throws -> MigratingState {
    var state = MigratingState(origin: .group)
    state.apply(.featureLevel(.deadlines))
    state.commit(.amend(excluded: [], movesDeadlines: true))
    for key in [inPlan, skipped, excluded] {
      let outcome = state.apply(try batch(Operation(key: key, value: [0], deadline: deadline)))
      try #require(outcome == .applied(operations: 1, conflicts: []))
    }
    state.commit(.skip([skipped]))
    state.commit(.amend(excluded: [[UInt8(ascii: "*"), 8]], movesDeadlines: false))
    return state
  }

  @Test("only a plan with an option needs feature level 4")
  func levels() {
    var expiring = Self.plan()
    expiring.movesDeadlines = true
    #expect(Self.command(Self.start(Self.plan())).requiredLevel == .control)
    #expect(Self.command(Self.start(expiring)).requiredLevel == .deadlines)
    #expect(Self.command(Self.start(Self.plan(excluding: "a"))).requiredLevel == .deadlines)
    #expect(Self.command(.amend(excluded: [], movesDeadlines: true)).requiredLevel == .deadlines)
  }

  @Test("the options have their golden bytes, and no prefix of them decodes")
  func coding() throws {
    let plan = MigrationPlan(store: "s", origin: .store, excluded: [[0x61, 0x2a]], movesDeadlines: true)
    let record = """
      02 00000000000000010000000000000002 0100000073 01 00000000 00000000 00000000 01000000 0700000000000000 \
      01 00 0000000000000000 0000 0000000000000000 00 00 00 00000000 01000000 02000000612a 01
      """
    let golden: [(MigrationAction, String)] = [
      (Self.start(plan), "00 55000000 \(record)"),
      (.amend(excluded: [[0x61]], movesDeadlines: true), "0e 01000000 0100000061 01"),
    ]
    for (action, hex) in golden {
      let bytes = Self.command(action).encode()
      let expected = "021310 0700000064656661756c74 0000000000000000 0000000000000000 \(hex)"
      #expect(
        bytes.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined() == expected.filter { $0 != " " })
      #expect(try Command(decoding: bytes) == Self.command(action))
      #expect(bytes.indices.allSatisfy { (try? Command(decoding: Array(bytes[..<$0]))) == nil })
    }
  }

  @Test("a record has one encoding", arguments: [0, 2, 3] as [UInt8])
  func canonicalVersion(version: UInt8) {
    let released = MigratingState.record(origin: .store).encode()
    #expect(MigrationRecord(decoding: [version] + released.dropFirst() + [0, 0, 0, 0, 0]) == nil)
  }

  @Test("an amendment begins an epoch, and removes no option")
  func amendment() {
    var state = MigratingState(origin: .store)
    state.commit(.freeze)
    state.commit(.amend(excluded: [[7]], movesDeadlines: true))
    #expect(state.record.epoch == state.index && state.record.freeze == nil)
    state.commit(.amend(excluded: [[8], [7], [8]], movesDeadlines: false))
    #expect(state.record.plan.excluded == [[7], [8]] && state.record.plan.movesDeadlines)
    #expect(state.record.plan.skipped == MigratingState.record(origin: .store).plan.skipped)
  }

  @Test("a pattern that matches a skipped prefix does not stand for the keys under it")
  func skipAfterExclude() {
    var state = MigratingState(origin: .store)
    state.commit(.amend(excluded: [[1, 5]], movesDeadlines: false))
    #expect(state.record.plan.contains([1, 5, 1]))
    state.commit(.skip([[1, 5]]))
    #expect(!state.record.plan.contains([1, 5, 1]))
  }

  @Test(
    "an unusable pattern is a fault",
    arguments: [
      ("", "user:*:token", nil), ("app/", "*:token", nil), ("a*", #"a\*"#, nil), ("", "*", "every key"),
      ("app/", "a*", "every key"), ("app/", "locks/*", "no key"), ("", "a[", "not a valid"),
      ("", "", "not a valid"),
    ] as [(String, String, String?)])
  func faults(prefix: String, glob: String, words: String?) {
    let fault = Self.plan(prefix: prefix, excluding: glob).fault
    #expect(words.map { fault?.firstRange(of: $0) != nil } ?? (fault == nil))
  }

  @Test("two plans overlap unless a pattern covers all of the other's keys")
  func overlap() {
    let jobs = Self.plan(prefix: "rq:")
    #expect(!Self.plan(excluding: "rq*").overlaps(jobs) && !jobs.overlaps(Self.plan(excluding: "rq*")))
    #expect(Self.plan(excluding: "rq:").overlaps(jobs) && Self.plan(excluding: "rq:*:lock").overlaps(jobs))
  }

  @Test("a migration without TTLs cannot start on a keyspace that has a deadline")
  func startWithDeadlines() throws {
    var state = try Self.expiringState()
    state.commit(.finish)
    var plan = Self.plan()
    let refusal = try #require(plan.refusal(ofDeadlinesIn: .default))
    #expect(state.apply(Self.command(Self.start(plan))) == .refused(.control(refusal)))
    plan.movesDeadlines = true
    #expect(state.apply(Self.command(Self.start(plan))) == .none)
  }

  @Test("a migration without TTLs refuses new deadlines, but not their removal")
  func newDeadlines() throws {
    var state = MigratingState(origin: .group)
    state.apply(.featureLevel(.deadlines))
    _ = state.put(Self.inPlan, [0])
    let refusal = try #require(state.record.plan.refusal(ofNewDeadlineIn: .default))
    let index = KeyspaceName.default.deadlines
    let applied = StateMachine.Outcome.applied(operations: 1, conflicts: [])
    let writes = try [
      Self.batch(Operation(key: Self.inPlan, value: [1], deadline: Self.deadline)),
      Self.batch(Operation(settingDeadline: Self.deadline, of: Self.inPlan), to: index),
    ]
    for write in writes { #expect(state.apply(write) == .refused(.control(refusal))) }
    #expect(
      state.apply(try Self.batch(Operation(settingDeadline: nil, of: Self.inPlan), to: index)) == applied)
    state.commit(.amend(excluded: [], movesDeadlines: true))
    for write in writes { #expect(state.apply(write) == applied) }
  }

  enum Situation: CaseIterable { case groupOwns, frozen, storeOwns, suspended, moved }

  @Test("the group expires the keys that it owns, and all keys after finish", arguments: Situation.allCases)
  func expiry(situation: Situation) throws {
    var state = try Self.expiringState()
    if situation != .groupOwns { state.commit(.freeze) }
    if situation != .groupOwns, situation != .frozen { state.commit(.switchOwner(freeze: state.index)) }
    if situation == .suspended { state.commit(.suspend(.storeReplaced)) }
    if situation == .moved { state.commit(.finish) }
    #expect(state.store.controls.letsKeysExpire(in: .default) == (situation != .frozen))
    for key in [Self.inPlan, Self.skipped, Self.excluded] {
      let expires = key == Self.inPlan ? [.groupOwns, .moved].contains(situation) : situation != .frozen
      #expect(state.record.expires(key) == expires)
      #expect(
        state.apply(try Self.batch(Operation(expiring: key, at: Self.deadline)))
          == (expires ? .applied(operations: 1, conflicts: []) : .refused(.migrating(.default))))
    }
  }

  @Test("clients cannot change an excluded key")
  func excludedKey() throws {
    var state = try Self.expiringState()
    let refusal = StateMachine.Outcome.refused(.control(state.record.exclusion(of: Self.excluded)))
    let persist = Operation(settingDeadline: nil, of: Self.excluded)
    #expect(state.put(Self.excluded, [1]) == refusal)
    #expect(state.apply(try Self.batch(Operation(key: Self.excluded, change: .delete))) == refusal)
    #expect(state.apply(try Self.batch(persist, to: KeyspaceName.default.deadlines)) == refusal)
  }
}
