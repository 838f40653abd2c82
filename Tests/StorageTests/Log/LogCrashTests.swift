import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite("Crashes of the log")
struct LogCrashTests {
  @Test(
    "no crash leaves a truncation without the term that caused it, also where the record begins a segment",
    arguments: 1...testSize(16, sample: 4))
  func truncation(filled: Int) throws {
    for calls in 0..<12 {
      let disk = VirtualDisk(seed: UInt64(filled))
      let log = try openLog(on: disk)
      try log.save(HardState(term: Term(5), vote: NodeID(1), commit: .zero))
      for index in 1...UInt64(filled) {
        try log.append(entries(index...index, term: 5, bytes: 900))
        try log.sync()
      }
      disk.die(after: calls)
      let first = UInt64(max(1, filled - 2))
      do {
        try log.save(HardState(term: Term(6), vote: .none, commit: .zero))
        try log.truncate(from: LogIndex(first))
        try log.append(entries(first...first, term: 6, bytes: 900))
        try log.sync()
      } catch { #expect(disk.isDead) }
      disk.losePower()
      let again = try openLog(on: disk)
      let isWhole = again.lastIndex == LogIndex(UInt64(filled)) && again.lastTerm == Term(5)
      #expect(isWhole || again.hardState.term == Term(6), "died after \(calls) calls: \(again.lastIndex)")
    }
  }

  @Test(
    "after a crash in any call, the log is as it was at some moment since the last sync", arguments: 0..<8)
  func crashes(part: Int) throws {
    for seed in Seed.chosen(count: 500) where seed.number % 8 == UInt64(part) {
      var history = LogHistory(seed: seed)
      do { try history.run(lives: 6) } catch {
        Issue.record("seed \(seed): \(error); \(seed.replay("LogCrashTests"))")
        return
      }
    }
  }

  @Test("a seed gives the same run in another process")
  func replay() async throws {
    let other = try await #require(processExitsWith: .success, observing: [\.standardOutputContent]) {
      print(try LogCrashTests.digest())
    }
    let output = String(decoding: other.standardOutputContent, as: UTF8.self)
    let own = try Self.digest().description
    #expect(output.contains(own))
  }

  /// A digest of some histories, with the times at which everything happened.
  private static func digest() throws -> RunDigest {
    var all = RunDigest()
    for number in 0..<20 as Range<UInt64> {
      var history = LogHistory(seed: Seed(number))
      history.disk.run(on: VirtualClock())
      try history.run(lives: 6)
      all.fold(history.disk.digest)
    }
    return all
  }

  @Test("no segment is dropped before a truncation is durable: a restart would find a gap")
  func dropAfterTruncation() throws {
    let disk = VirtualDisk()
    var log = try openLog(on: disk)
    for start in stride(from: 1, through: 36, by: 5) as StrideThrough<UInt64> {
      try log.append(entries(start...start + 4, bytes: 800))
      try log.sync()
    }
    // Within the first segment, which then holds nothing that the state lacks.
    try log.truncate(from: LogIndex(8))
    try log.drop(through: LogIndex(7))
    disk.kill()
    log = try openLog(on: disk)
    #expect(try contents(log) == entries(1...40, bytes: 800))

    try log.truncate(from: LogIndex(8))
    try log.sync()
    try log.drop(through: LogIndex(7))
    #expect(disk.files(in: "log").count { $0.contains("/log-") } == 1)
    log = try openLog(on: disk)
    #expect(log.firstIndex == LogIndex(8) && log.lastIndex == LogIndex(7))
  }

  @Test("a full record that is written alone stores no commit index past its last entry")
  func commitIndex() throws {
    let disk = VirtualDisk()
    let log = try openLog(on: disk)
    try log.save(HardState(term: Term(1), vote: NodeID(1), commit: LogIndex(10)))
    try log.append(entries(1...10, bytes: 3000))
    disk.kill()
    let again = try openLog(on: disk)
    #expect(again.lastIndex > .zero && again.lastIndex < LogIndex(10))
    #expect(again.hardState == HardState(term: Term(1), vote: NodeID(1), commit: again.lastIndex))
  }

  @Test("a commit index alone causes no sync, and is stored with the next record")
  func commitIndexAlone() throws {
    let disk = VirtualDisk()
    let log = try openLog(on: disk)
    var state = HardState(term: Term(1), vote: NodeID(1))
    try log.save(state)
    try log.append(entries(1...2))
    try log.sync()
    let calls = disk.calls.count
    state.commit = LogIndex(2)
    try log.save(state)
    try log.sync()
    #expect(disk.calls.count == calls)
    #expect(log.hardState == state)
    try log.append(entries(3...3))
    try log.sync()
    #expect(try openLog(on: disk).hardState == state)
    for changed in [HardState(term: Term(1), vote: NodeID(2)), HardState(term: Term(2), vote: NodeID(2))] {
      let syncs = disk.syncs.count
      try log.save(changed)
      try log.sync()
      #expect(disk.syncs.count == syncs + 1)
    }
  }
}

/// One replica's log through several processes, each killed or without power in some call: entries, commits, drops, and
/// newer leaders that replace entries which are not committed.
private struct LogHistory {
  private struct Violation: Error, CustomStringConvertible {
    let description: String
    init(_ description: String) { self.description = description }
  }

  let disk: VirtualDisk
  private var random: SeededRandom

  /// Terms of the entries from the first on, dropped ones included. Index and term determine an entry's content.
  private var terms: [UInt64] = []
  /// `terms` at each moment since the last sync that returned, which is the first one.
  private var moments: [[UInt64]] = [[]]
  private var state = HardState()
  /// The hard states saved since the last sync, and the durable one.
  private var states = [HardState()]
  /// Entries up to here are never replaced.
  private var committed = 0
  /// Entries up to here are in the state.
  private var dropped = 0

  init(seed: Seed) {
    disk = VirtualDisk(seed: seed.number)
    random = SeededRandom(seed: seed.number &+ 0x10c)
  }

  /// Runs `lives` processes, one after another, and opens the log a last time.
  mutating func run(lives: Int) throws {
    for _ in 0..<lives {
      // A short life often dies while it opens the log.
      disk.die(after: .random(in: 0...(random.oneIn(3) ? 8 : 120), using: &random))
      do {
        let log = try openLog(on: disk)
        try adopt(log)
        while true { try step(log) }
      } catch let error as StorageError {
        guard disk.isDead else { throw error }
      }
      if random.oneIn(2) { disk.kill() } else { disk.losePower() }
    }
    try adopt(openLog(on: disk))
  }

  /// Checks what a new process finds, and continues from there.
  private mutating func adopt(_ log: WriteAheadLog) throws {
    let held = try contents(log)
    let first = Int(log.firstIndex.rawValue)
    guard first <= dropped + 1 else { throw Violation("begins at \(first), dropped \(dropped)") }
    let found = moments.last { moment in
      moment.count == first - 1 + held.count
        && zip(moment[(first - 1)...], held).allSatisfy { $0 == $1.term.rawValue }
    }
    guard let found else {
      throw Violation("holds \(held.map(\.id)) from \(first) on, not one of \(moments)")
    }
    guard held == (first..<first + held.count).map({ Self.entry($0, term: found[$0 - 1]) }) else {
      throw Violation("an entry has another content")
    }
    let stored = log.hardState
    guard states.contains(where: { $0.term == stored.term && $0.vote == stored.vote }),
      stored.term >= log.lastTerm
    else { throw Violation("\(stored), saved were \(states), the last entry is of \(log.lastTerm)") }
    // What a restart takes for committed must be there, and be what was committed.
    committed = min(committed, Self.common(found, terms))
    guard stored.commit <= LogIndex(UInt64(committed)) else {
      throw Violation("commit index \(stored.commit), the log holds the first \(committed) committed entries")
    }
    (terms, moments, state, states) = (found, [found], stored, [stored])
    // No entry has term 0.
    if state.term == .zero {
      state.term = Term(1)
      try save(to: log)
    }
  }

  private mutating func step(_ log: WriteAheadLog) throws {
    switch random.below(20) {
    case 0..<8: try append(.random(in: 1...5, using: &random), to: log)
    case 8, 9:
      committed = .random(in: committed...terms.count, using: &random)
      try save(to: log)
    case 10, 11: try follow(log)
    case 12:
      // What is in the state was committed, and durable here.
      let durable = min(committed, Self.common(moments[0], terms))
      guard durable > dropped else { return }
      dropped = .random(in: dropped + 1...durable, using: &random)
      try log.drop(through: LogIndex(UInt64(dropped)))
    case 13: log.prepareSpares()
    case 14:
      // Old segments are kept, and the next start knows what they hold.
      for map in log.takeMaps(through: LogIndex(UInt64(dropped))) { try map.write(to: "log", disk) }
    default:
      try log.sync()
      (moments, states) = ([terms], [state])
    }
  }

  private mutating func append(_ count: Int, to log: WriteAheadLog) throws {
    if random.oneIn(4) {
      // A follower learns the commit index together with the entries, and saves it first.
      committed = terms.count + count
      try save(to: log)
    }
    try write(count, to: log)
  }

  private mutating func write(_ count: Int, to log: WriteAheadLog) throws {
    var batch: [LogEntry] = []
    for _ in 0..<count {
      terms.append(state.term.rawValue)
      moments.append(terms)
      batch.append(Self.entry(terms.count, term: terms[terms.count - 1]))
    }
    try log.append(batch)
  }

  /// Follows the leader of a new term, whose entries replace some that are not committed.
  private mutating func follow(_ log: WriteAheadLog) throws {
    let kept = Int.random(in: committed...terms.count, using: &random)
    let added = random.below(4)
    state.term = state.term.next
    state.vote = NodeID(.random(in: 0...3, using: &random))
    // Saved first here too, when the log still holds other entries up to this index.
    if random.oneIn(2) { committed = .random(in: committed...kept + added, using: &random) }
    try save(to: log)
    if kept < terms.count {
      terms.removeLast(terms.count - kept)
      moments.append(terms)
      try log.truncate(from: LogIndex(UInt64(kept + 1)))
    }
    try write(added, to: log)
  }

  private mutating func save(to log: WriteAheadLog) throws {
    state.commit = LogIndex(UInt64(committed))
    states.append(state)
    try log.save(state)
  }

  /// The number of entries at the beginning that both logs have.
  private static func common(_ left: [UInt64], _ right: [UInt64]) -> Int {
    zip(left, right).prefix { $0 == $1 }.count
  }

  private static func entry(_ index: Int, term: UInt64) -> LogEntry {
    let bytes = (index * 7919 + Int(term) * 104_729) % 1200
    return entries(UInt64(index)...UInt64(index), term: term, bytes: bytes)[0]
  }
}
