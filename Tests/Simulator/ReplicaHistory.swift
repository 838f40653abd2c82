package import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// A rule that a run broke.
package struct Broken: Error, CustomStringConvertible {
  package let description: String
  package init(_ description: String) { self.description = description }
}

/// The life of one replica on a virtual disk: processes that follow one another, each killed or cut off from power at some
/// disk call. A seed determines what is proposed, when, and what is left after each crash.
///
/// After each crash the state is first opened alone, without the log: it must equal the model at the index that it
/// reports. Now and then another leader replaces the end of the log that was promised to nobody.
package struct ReplicaHistory {
  package let disk: VirtualDisk
  private var random: SeededRandom
  private let configuration: ReplicaConfiguration
  private var proposals: RandomCommands
  private var packs: PackWorkload?
  private let clock = VirtualClock()
  private var simulation: Simulation<Void>

  /// Every entry that the log may hold, in order.
  private var entries: [Command] = []
  /// The state that a replica must have after each entry.
  private var models = [ModelState()]
  private var outcomes: [ModelState.Expected] = []
  /// The last entry that was applied or acknowledged: it must never be lost.
  private var promised = LogIndex.zero
  private let results = Results()
  private var lives: UInt64 = 0
  /// How often the end of the log was replaced.
  package private(set) var truncations = 0
  package private(set) var acknowledged = 0
  /// The control records of each state that was recovered after a power cut.
  package private(set) var controlsAfterPowerCuts: [ControlTable] = []

  package var digest: RunDigest {
    var digest = simulation.digest
    digest.fold(disk.digest)
    return digest
  }
  package var packEvents: Set<String> { packs?.events ?? [] }
  /// Virtual time since the start.
  package var time: Duration { simulation.now }

  /// Results that completions received, in order.
  private final class Results: Sendable {
    let list = Mutex<[Result<Applied, ReplicaError>]>([])
    func take() -> [Result<Applied, ReplicaError>] {
      list.withLock { list in
        defer { list.removeAll(keepingCapacity: true) }
        return list
      }
    }
  }

  package init(seed: Seed, usesPacks: Bool = false) {
    disk = VirtualDisk(seed: seed.number)
    random = SeededRandom(seed: seed.number &+ 0x5eed)
    disk.run(on: clock)
    var configuration = ReplicaConfiguration(directory: "data", on: disk)
    configuration.limits.segmentBytes = 12 << 10
    configuration.limits.unflushedBytes = .random(in: 1...4000, using: &random)
    configuration.limits.batchEntries = .random(in: 1...6, using: &random)
    configuration.limits.replayBytes = .random(in: 0...2000, using: &random)
    configuration.limits.queuedApplyBytes = .random(in: 1...4000, using: &random)
    configuration.scrubPeriod = .seconds(1)
    // The model has to know every entry, so the history proposes each level itself.
    configuration.baselineLevel = .base
    if usesPacks {
      PackWorkload.configure(&configuration, on: disk)
      configuration.limits.unflushedBytes *= 10
      packs = PackWorkload()
    }
    self.configuration = configuration
    proposals = RandomCommands()
    simulation = Simulation(seed: seed.number &+ 0x71e)
  }

  /// Runs `lives` processes, one after another.
  package mutating func run(lives: Int) throws {
    for life in 0..<lives {
      // The last one is not killed: it must restore everything.
      let isLast = life == lives - 1
      if !isLast { disk.die(after: .random(in: 0...Int.random(in: 2...160, using: &random), using: &random)) }
      try live(proposals: isLast ? 10 : 400)
      try crash()
      if !isLast, random.oneIn(3) { try replaceEnd() }
    }
  }

  /// Runs one process until it dies, fails, or has taken some proposals.
  private mutating func live(proposals count: Int) throws {
    lives += 1
    let process: VirtualProcess
    clock.restart(at: simulation.now)
    do {
      process = try VirtualProcess(opening: configuration, on: clock, number: lives)
    } catch {
      if disk.isDead { return }
      guard let failed = disk.fatalFailures.first else { throw Broken("cannot be opened: \(error)") }
      return try checkReason("\(error)", of: failed)
    }
    defer { process.kill() }
    let replica = process.replica
    try adopt(replica)
    simulation.start(process)
    simulation.add((), after: .zero)
    var left = count
    while left > 0 {
      guard let turn = simulation.next(until: simulation.now + .seconds(3600)) else {
        throw Broken("nothing happens any more")
      }
      if case .action = turn {
        left -= 1
        try submit(to: replica)
        simulation.schedule(process)
        simulation.add((), after: pause())
      }
      try checkResults(of: replica)
      if disk.isDead || hasFailedSync || replica.end != nil { return try ended(process) }
    }
    if Bool.random(using: &random) { try stop(process) }
  }

  /// Time between two proposals: several in one sync, one at a time, or after a writer has timed out.
  private mutating func pause() -> Duration {
    switch random.below(100) {
    case 0: KeyspaceWriter.timeout
    case 1..<10: .milliseconds(random.below(60))
    case 10..<40: .microseconds(random.below(2000))
    default: .microseconds(random.below(100))
    }
  }

  /// Checks that the log after a crash is a prefix of the model's entries, and shortens the model to it.
  private mutating func adopt(_ replica: SteppedReplica) throws {
    // The last one begins the new term.
    let last = Int(replica.status.raft.lastIndex.rawValue) - 1
    guard last >= Int(promised.rawValue) else {
      throw Broken("\(promised.rawValue) entries were applied, the log holds \(last)")
    }
    guard last <= entries.count else {
      throw Broken("the log holds \(last) entries, \(entries.count) were written")
    }
    truncate(to: last)
    append(.noop)
  }

  private mutating func truncate(to count: Int) {
    entries.removeLast(entries.count - count)
    outcomes.removeLast(outcomes.count - count)
    models.removeLast(models.count - count - 1)
  }

  private mutating func append(_ command: Command) {
    var model = models[models.count - 1]
    outcomes.append(model.apply(command, at: LogIndex(UInt64(models.count))))
    entries.append(command)
    models.append(model)
  }

  private var hasFailedSync: Bool {
    disk.fatalFailures.contains { if case .sync = $0.call { true } else { false } }
  }

  private func checkReason(_ reason: String, of failed: FailedCall) throws {
    guard reason.contains(failed.call.name), reason.contains(failed.path) else {
      throw Broken("\(failed) failed, and the reason given is: \(reason)")
    }
  }

  private mutating func submit(to replica: SteppedReplica) throws {
    // Before it leads, and once its log is closed, it takes nothing.
    guard let time = replica.groupTime(at: simulation.now) else { return }
    let (model, disk) = (models[models.count - 1], disk)
    let placed = try packs?.next(for: replica, on: disk, after: model, using: &random)
    let command =
      try placed?.command
      ?? proposals.next(
        after: model, count: entries.count, time: time, level: replica.store.featureLevel, using: &random)
    let results = results
    do {
      try replica.submit(command, at: placed?.places, now: simulation.now) { result in
        results.list.withLock { $0.append(result) }
      }
      append(command.stamped(at: time))
    } catch  where replica.end == nil {
      throw Broken("refused by a serving replica: \(error)")
    } catch {}
  }

  /// Checks the results that completions received.
  private mutating func checkResults(of replica: SteppedReplica) throws {
    promised = max(promised, replica.status.applied)
    if let alarm = replica.status.alarm { throw Broken("a whole state is called damaged: \(alarm)") }
    for result in results.take() {
      switch result {
      case .success(let applied):
        let index = Int(applied.index.rawValue) - 1
        guard outcomes.indices.contains(index), outcomes[index].matches(applied.outcome) else {
          throw Broken("entry \(applied.index.rawValue) had the result \(applied.outcome)")
        }
        if let view = applied.view { try check(view, at: applied.index) }
        promised = max(promised, applied.index)
        acknowledged += 1
      case .failure(let error):
        guard replica.end != nil || replica.groupTime(at: .zero) == nil else {
          throw Broken("a serving replica returned \(error)")
        }
      }
    }
  }

  /// Called when the process died, a sync failed, or the replica accepts no more: nothing may be written from now on.
  private mutating func ended(_ process: VirtualProcess) throws {
    let replica = process.replica
    if replica.end == nil, !disk.isDead {
      // The failed sync of a spare: the log notices it at its next call.
      try submit(to: replica)
      simulation.schedule(process)
      try run(for: .seconds(2), replica)
      guard replica.end != nil else {
        throw Broken("\(disk.fatalFailures) failed and the replica still serves")
      }
    }
    let before = disk.calls.count
    do {
      try replica.submit(.noop, now: simulation.now, completion: { _ in })
      if replica.end != nil { throw Broken("accepted a proposal after: \(replica.end?.detail ?? "")") }
    } catch is ReplicaError {}
    simulation.schedule(process)
    try run(for: .seconds(2), replica)
    guard !disk.isDead, let failed = disk.fatalFailures.first else { return }
    try checkReason(replica.end?.detail ?? "", of: failed)
    if replica.status.failure == nil { try check(replica.store.view(), at: replica.status.applied) }
    try? replica.close()
    guard !disk.calls[before...].contains(failed.call) else { throw Broken("\(failed) was tried again") }
  }

  private mutating func run(for duration: Duration, _ replica: SteppedReplica) throws {
    let end = simulation.now + duration
    while simulation.next(until: end) != nil { try checkResults(of: replica) }
  }

  private mutating func stop(_ process: VirtualProcess) throws {
    let replica = process.replica
    // Until then it may end with entries of earlier processes left for the next one.
    let served = replica.groupTime(at: simulation.now) != nil
    replica.finish(ReplicaError(.unavailable, "the replica is going down"))
    simulation.schedule(process)
    try run(for: .seconds(5), replica)
    do { try replica.close() } catch  where disk.isDead || !disk.fatalFailures.isEmpty { return }
    guard !served || promised == LogIndex(UInt64(entries.count)) else {
      throw Broken("stopped with entries not applied")
    }
  }

  /// Ends the process or the machine, and checks the state alone.
  private mutating func crash() throws {
    _ = results.take()
    let calls = disk.calls
    packs?.note(calls)
    let losesPower = !Bool.random(using: &random)
    if losesPower { disk.losePower() } else { disk.kill() }
    let waited = disk.largestSync(of: .logSegmentHeader)
    guard waited <= 4096 else { throw Broken("the sync of a segment's header had to write \(waited) bytes") }
    if let controls = try checkState(), losesPower { controlsAfterPowerCuts.append(controls) }
    try checkMissingSegment()
  }

  /// Checks the state without a replay: index, keyspaces, entries, digest records and Merkle leaves must agree.
  /// - Returns: its control records; `nil` if there is no state.
  private func checkState() throws -> ControlTable? {
    guard let store = try stateAlone() else { return nil }
    guard Int(store.recoveredIndex.rawValue) < models.count else {
      throw Broken("the state is at \(store.recoveredIndex.rawValue), the log had \(entries.count) entries")
    }
    try check(store.view(), at: store.recoveredIndex)
    try checkSessions(of: store, at: store.recoveredIndex)
    return store.controls
  }

  /// The state as it is on disk, without the log; `nil` if there is none.
  private func stateAlone() throws -> StateStore? {
    guard let names = try? disk.list("data/state"), !names.isEmpty else { return nil }
    if packs != nil { return try PackWorkload.open("data/state", on: disk.copy()) }
    return try StateStore.open(on: disk.copy().engine("data/state"))
  }

  private func checkSessions(of store: StateStore, at index: LogIndex) throws {
    let model = models[Int(index.rawValue)].sessions
    guard store.sessions == model.table else { throw Broken("session table at \(index.rawValue)") }
    for id in RandomCommands.sessions {
      guard try store.session(id) == model.records[id] else {
        throw Broken("session \(id) at \(index.rawValue)")
      }
    }
    let oldest = model.records.values.map(\.used).min { $0.index < $1.index }
    guard try store.oldestSessions().oldest == oldest else { throw Broken("uses at \(index.rawValue)") }
  }

  private func check(_ view: StateView, at index: LogIndex) throws {
    let model = models[Int(index.rawValue)]
    guard view.index == index else { throw Broken("a view of \(view.index.rawValue), not \(index.rawValue)") }
    guard view.controls == model.controls else { throw Broken("control records at \(index.rawValue)") }
    let expected = model.keyspaces.map { KeyspaceRecord(id: $1.id, name: $0, kind: $1.kind) }
    guard view.keyspaces == expected.sorted(by: { $0.name < $1.name }) else {
      throw Broken("keyspaces \(view.keyspaces) at \(index.rawValue)")
    }
    for keyspace in view.keyspaces {
      let context = "keyspace \(keyspace.name) at \(index.rawValue)"
      let sorted = model.sorted(keyspace.name)
      let page = try view.scan(in: keyspace, maximumEntries: .max, maximumBytes: .max)
      guard page.entries.elementsEqual(sorted, by: { $0.key == $1.key && $0.value == $1.value }) else {
        throw Broken("\(context): entries")
      }
      let digests = try view.digests(in: keyspace, ranges: [([], nil)])
      guard
        digests.elementsEqual(
          sorted, by: { $0.key == $1.key && $0.digest == ModelState.digest($1.key, $1.value) })
      else { throw Broken("\(context): digest records") }
      guard try view.position(of: keyspace) == model.position(of: keyspace.name) else {
        throw Broken("\(context): Merkle leaves")
      }
    }
  }

  /// A log without its last segment must not pass for a complete one.
  private mutating func checkMissingSegment() throws {
    guard random.oneIn(3) else { return }
    let copy = disk.copy()
    guard let last = copy.files(in: "data/wal").last(where: { $0.contains("/log-") }) else { return }
    copy.erase(last)
    var configuration = ReplicaConfiguration(directory: "data", on: copy)
    configuration.limits = self.configuration.limits
    if packs != nil { PackWorkload.configure(&configuration, on: copy) }
    guard let process = try? VirtualProcess(opening: configuration, on: VirtualClock(), number: 0) else {
      return
    }
    guard process.replica.status.raft.lastIndex > promised else {
      throw Broken("\(last) was removed, and a replica starts without \(promised.rawValue)")
    }
  }

  // MARK: Another leader

  /// Replaces entries at the end of the log that were promised to nobody, as the leader of a newer term does, and may be cut
  /// off in the middle of it.
  private mutating func replaceEnd() throws {
    guard let names = try? disk.list("data/wal"), names.contains(where: { $0.hasPrefix("log-") }) else {
      return
    }
    let log: WriteAheadLog
    do { log = try openLog(on: disk) } catch {
      guard !disk.fatalFailures.isEmpty else { throw Broken("the log cannot be opened: \(error)") }
      return disk.kill()
    }
    truncate(to: Int(log.lastIndex.rawValue))
    // What the state has was committed, whether or not anybody was told.
    let applied = try stateAlone()?.recoveredIndex ?? .zero
    let kept = max(promised, applied, log.hardState.commit, LogIndex(log.firstIndex.rawValue - 1))
    guard log.lastIndex > kept else { return log.close() }
    let (first, term) = (kept + 1 + UInt64(random.below(Int(log.lastIndex - kept))), log.hardState.term.next)
    let replaced = (0..<UInt64(random.below(4))).map { offset in
      LogEntry(index: first + offset, term: term, payload: Command.noop.encode())
    }
    disk.die(after: random.oneIn(2) ? random.below(6) : .max)
    do {
      try log.truncate(from: first)
      try log.save(HardState(term: term, vote: log.hardState.vote, commit: log.hardState.commit))
      try log.append(replaced)
      try log.sync()
      log.close()
      truncations += 1
    } catch {
      guard disk.isDead || !disk.fatalFailures.isEmpty else {
        throw Broken("the end of the log cannot be replaced: \(error)")
      }
    }
    if disk.isDead || !disk.fatalFailures.isEmpty || random.oneIn(2) {
      if random.oneIn(2) { disk.kill() } else { disk.losePower() }
    }
    disk.die(after: .max)
    // What the crash left: the old entries, none in their place, or the new ones. Opening the log makes that durable.
    let left =
      try (try? openLog(on: disk))
      ?? {
        guard !disk.fatalFailures.isEmpty else {
          throw Broken("the log cannot be opened after its end was replaced")
        }
        disk.kill()
        return try openLog(on: disk)
      }()
    defer { left.close() }
    if left.term(at: first) == term || left.lastIndex < first {
      truncate(to: Int(first.rawValue) - 1)
      for _ in replaced where entries.count < Int(left.lastIndex.rawValue) { append(.noop) }
    }
  }

  private func openLog(on disk: VirtualDisk) throws -> WriteAheadLog {
    try WriteAheadLog(
      opening: "data/wal", fileSystem: disk, segmentBytes: configuration.limits.segmentBytes,
      preparesSpares: false)
  }
}

extension SteppedReplica {
  /// Why no more writes are accepted; `nil` while they are.
  fileprivate var end: ReplicaError? { status.failure ?? status.halt }
}
