import StreamDiffCore
import Testing

@Suite("Migration: keys that expire")
struct MigrationExpiryTests {
  /// Milliseconds after a full second.
  private static func time(_ milliseconds: Int) -> KeyDeadline {
    KeyDeadline(clamping: UInt64(1_800_000_000_000 + milliseconds))
  }

  private static func write(_ value: [UInt8]?, until deadline: Int? = nil) -> WriteLedger.Write {
    var hash = SHA256()
    return WriteLedger.Write(key: [1], value: value, deadline: deadline.map(time), using: &hash)
  }

  private static func ledger(afterPutUntil deadline: Int) -> WriteLedger {
    var ledger = WriteLedger()
    var hash = SHA256()
    let put = Operation(key: [1], value: [2], deadline: time(deadline))
    for write in WriteLedger.Write.effects(of: put, using: &hash) {
      ledger.begin(write)
      ledger.end(write)
    }
    return ledger
  }

  // MARK: Causes

  @Test(
    "a key that vanishes has expired only if its deadline has passed on the store's clock",
    arguments: [
      (100, 99, .directWrite), (100, 100, .expiry), (100, 5000, .expiry), (nil, 5000, .directWrite),
      (100, nil, .directWrite),
    ] as [(Int?, Int?, WriteLedger.Cause)])
  func vanishing(deadline: Int?, storeTime: Int?, cause: WriteLedger.Cause) {
    let (deadline, storeTime) = (deadline.map(Self.time), storeTime.map(Self.time))
    #expect(WriteLedger().cause(of: Self.write(nil), replacing: deadline, storeTime: storeTime) == cause)
  }

  @Test("a direct EXPIRE or PERSIST after our put is a direct write")
  func directDeadline() {
    let causes = [100, 200, nil].map {
      Self.ledger(afterPutUntil: 100).cause(
        of: Self.write([2], until: $0), replacing: nil, storeTime: Self.time(500))
    }
    #expect(causes == [.migration, .directWrite, .directWrite])
  }

  @Test("a key that we shortened may expire unread, until a barrier has shown that write")
  func shortened() {
    var ledger = Self.ledger(afterPutUntil: 100)
    func cause(at storeTime: Int) -> WriteLedger.Cause {
      ledger.cause(of: Self.write(nil), replacing: Self.time(3_600_000), storeTime: Self.time(storeTime))
    }
    #expect(cause(at: 99) == .directWrite && cause(at: 100) == .expiry)
    #expect(ledger.deletions == 0)
    ledger.beginBarrier()
    ledger.endBarrier()
    #expect(cause(at: 100) == .directWrite && ledger.isEmpty)
  }

  // MARK: The fingerprint

  private struct Entry {
    let key: [UInt8]
    var deadline: KeyDeadline?
    var digest: Digest { SHA256.digest(key) }
  }

  /// One key in four does not expire. The others do within 15 minutes, several in each second.
  private static let entries = (0..<4000).map { number in
    Entry(key: Array("\(number)".utf8), deadline: number % 4 == 0 ? nil : time(number * 225))
  }

  private static func adding(_ entries: [Entry], to empty: StoreFingerprint) -> StoreFingerprint {
    entries.reduce(into: empty) {
      $0.replace(nil, with: $1.digest, for: $1.key, deadlines: (nil, $1.deadline))
    }
  }

  private static func moveHorizon(of fingerprint: inout StoreFingerprint, for storeTime: Int) throws {
    let moved = fingerprint.moveHorizon(for: time(storeTime))
    let passed = try #require(moved)
    for entry in entries {
      guard let deadline = entry.deadline, passed.contains(deadline) else { continue }
      fingerprint.refile(entry.digest, for: entry.key, deadline: deadline)
    }
  }

  @Test(
    "expiry between two leaders makes no live key suspect, and hides no direct write",
    arguments: [0, 4500, 140_300])
  func absence(milliseconds: Int) throws {
    var announced = Self.adding(Self.entries, to: StoreFingerprint())
    try Self.moveHorizon(of: &announced, for: 0)
    let recorded = try #require(StoreFingerprint(decoding: announced.encode()))
    let now = Self.time(milliseconds)
    let live = Self.entries.filter { !$0.deadline.isDue(at: now) }
    let found = Self.adding(live, to: StoreFingerprint(toCompareWith: recorded))
    #expect((found == recorded) == (milliseconds == 0))
    #expect(
      live.allSatisfy { found.agrees(with: recorded, on: $0.key, deadline: $0.deadline, storeTime: now) })
    for entry in live.prefix(8) + live.suffix(8) {
      for deadline in [nil, now + .seconds(2), now + .seconds(3600)] where deadline != entry.deadline {
        var changed = found
        changed.replace(
          entry.digest, with: entry.digest, for: entry.key, deadlines: (entry.deadline, deadline))
        #expect(!changed.agrees(with: recorded, on: entry.key, deadline: deadline, storeTime: now))
      }
    }
  }

  @Test("a horizon that follows the clock, forwards or back, gives the fingerprint of a fresh pass")
  func horizon() throws {
    var kept = Self.adding(Self.entries, to: StoreFingerprint())
    for storeTime in [0, 150_001, 500_000, 20_000] {
      try Self.moveHorizon(of: &kept, for: storeTime)
      #expect(kept == Self.adding(Self.entries, to: StoreFingerprint(toCompareWith: kept)))
      let again = kept.moveHorizon(for: Self.time(storeTime + 150_000))
      #expect(again == nil)
    }
  }

  // MARK: Gates

  private static func gates(
    skew: Duration? = .zero, movesDeadlines: Bool = true, _ comparison: CoordinatorState.Comparison = .equal
  ) -> (gates: [String: MigrationGate], areSidesEqual: Bool) {
    var plan = MigrationPlan(store: "s", origin: .group)
    plan.movesDeadlines = movesDeadlines
    let record = MigrationRecord(id: MigrationID(high: 1, low: 2), plan: plan, home: MigratingState.home)
    var state = CoordinatorState.ready(for: record)
    if let skew { state.measured(clockSkew: skew) }
    state.compared(comparison)
    let gates = state.status(of: record, pushes: 0, now: .zero).gates
    return (Dictionary(uniqueKeysWithValues: gates.map { ($0.name, $0) }), state.areSidesEqual)
  }

  @Test(
    "clocks may differ by a second",
    arguments: [(1000, true), (-1000, true), (1001, false), (-1001, false), (nil, false)] as [(Int?, Bool)])
  func skew(milliseconds: Int?, isOpen: Bool) {
    let skew = milliseconds.map { Duration.milliseconds($0) }
    #expect(Self.gates(skew: skew).gates["clock_skew"]?.isOpen == isOpen)
    #expect(Self.gates(skew: skew, movesDeadlines: false).gates["clock_skew"] == nil)
  }

  @Test("other deadlines prevent a switch despite equal roots, and keys that are due do not")
  func roots() {
    var (deadlines, due) = (CoordinatorState.Comparison.equal, CoordinatorState.Comparison.different)
    deadlines.areDeadlinesEqual = false
    due.areDeadlinesEqual = false
    due.differsOnlyByExpiry = true
    let (closed, open) = (Self.gates(deadlines), Self.gates(due))
    #expect(closed.gates["roots"]?.isOpen == false && !closed.areSidesEqual)
    #expect(closed.gates["roots"]?.value == "deadlines differ")
    #expect(open.gates["roots"]?.isOpen == true && open.areSidesEqual)
  }

  // MARK: The log

  @Test("only the copier of an owning store changes a deadline alone, and only that of a key that exists")
  func copyDeadlines() throws {
    let operations = try EncodedOperations(
      [[1], [1, 2]].map { Operation(settingDeadline: Self.time(5), of: $0) })
    func step(_ state: MigratingState) -> Command {
      .migration(MigrationCommand(.copyDeadlines(operations), in: .default, epoch: state.record.epoch))
    }
    var state = MigratingState(origin: .store)
    state.commit(.copy(MigratingState.put([1], [8])))
    #expect(step(state).requiredLevel == .deadlines)
    #expect(state.apply(step(state)) == .applied(operations: 2, conflicts: [Ordinal(2)]))
    var owning = MigratingState(origin: .group)
    #expect(owning.apply(step(owning)) == .refused(.controlChanged))
  }

  // MARK: The guard

  @Test(
    "deletions before a mass expiry are not measured against the keys that it leaves", arguments: [0, 30])
  func expiryAfterDeletions(seconds: Int) {
    var logouts = MassDeletionGuard()
    #expect(logouts.loss(deleting: 100, leaving: 900, now: .zero) == nil)
    logouts.expire(860)
    #expect(logouts.loss(deleting: 1, leaving: 39, now: .seconds(seconds)) == nil)
    #expect(logouts.loss(deleting: 10, leaving: 29, now: .seconds(seconds)) == nil)
    #expect(logouts.loss(deleting: 10, leaving: 19, now: .seconds(seconds)) != nil)
  }
}
