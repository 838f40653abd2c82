import StreamDiffCore

/// Two retrying writers of one key, coordinators that keep switching its owner, and a store, on virtual time.
///
/// The log, the session table, the admission of forwarded writes, the gates and the cutover are the real ones. The store,
/// fencing and copying are models. Any request may take very long, and a former coordinator goes on with the record that
/// it last saw. In half of the runs, an operator finishes the migration during a cutover.
final class MigrationSimulation {
  enum Rule: CaseIterable {
    case epochs, onlyTheLogUnfreezes, fencing, receipts, oneOrderedCopier, drainBeforeComparing
    case finishKeepsTheOwner
  }

  private struct Write: Hashable {
    let writer: UInt8
    let number: UInt8

    var session: SessionID { SessionID(high: 0, low: UInt64(writer)) }
    var ordinal: Ordinal { Ordinal(UInt64(number)) }
    var value: [UInt8] { [writer, number] }
  }

  private final class Coordinator {
    var record: MigrationRecord
    var writes: ForwardedWrites
    var state: CoordinatorState
    var isReady = false
    var busyWriters: Set<UInt8> = []

    init(_ record: MigrationRecord, now: Duration) {
      self.record = record
      writes = ForwardedWrites(epoch: record.epoch)
      state = CoordinatorState(.default, record, now: now)
      state.limitsRequested(.immediate)
    }
  }

  private static let key: [UInt8] = [1]
  /// Milliseconds.
  private static let duration = 1800
  private static let finishTime = 1500

  private let omitted: Rule?
  private var random: SplitMix64
  private var events: [Int: [() -> Void]] = [:]
  private var now = 0
  private var group: MigratingState
  private var coordinators: [Coordinator] = []
  private var storeValue: [UInt8] = []
  private var storeEpoch = LogIndex.zero
  private var receipts: [Write] = []
  /// Clients' writes in the order in which either side applied them.
  private var history: [Write] = []
  private var acknowledged: Set<Write> = []
  private var isFinishWanted: Bool
  private(set) var switches = 0
  /// The reasons for which cutovers were aborted.
  private(set) var aborts: Set<String> = []
  /// How often `finish` ended a freeze, and how often a switch came first.
  private(set) var finishesInFreeze = 0
  private(set) var finishesAfterSwitch = 0
  private(set) var violation: String?

  var acknowledgedWrites: Int { acknowledged.count }
  private var time: Duration { .milliseconds(now) }
  /// `nil` once the migration has finished in the group.
  private var record: MigrationRecord? { group.store.controls.migration(of: .default) }
  private var owner: MigrationSide { record?.owner ?? .group }
  private var groupValue: [UInt8] { group.store.values(of: .default)[Self.key] ?? [] }

  init(seed: UInt64, omitting rule: Rule? = nil) {
    omitted = rule
    random = SplitMix64(seed: seed)
    group = MigratingState(origin: seed % 2 == 0 ? .store : .group)
    isFinishWanted = seed % 4 >= 2
    claim()
    for _ in 0..<6 { after(.random(in: 1..<Self.duration, using: &random)) { self.claim() } }
    for writer: UInt8 in 1...2 { send(Write(writer: writer, number: 1)) }
    while now < Self.duration, violation == nil {
      now += 1
      for event in events.removeValue(forKey: now) ?? [] {
        event()
        checkOwner()
      }
    }
    events = [:]
  }

  // MARK: Invariants

  private func checkOwner() {
    let found = owner == .group ? groupValue : storeValue
    if found != history.last?.value ?? [] { fail("the owner has \(found) after \(history.suffix(2))") }
  }

  private func applied(_ write: Write) {
    if history.contains(write) { fail("\(write) was applied twice") }
    history.append(write)
  }

  private func writeStore(_ value: [UInt8]) {
    if record?.isFinished ?? true { fail("the store was written after the finish") }
    storeValue = value
  }

  private func fail(_ text: String) { violation = violation ?? "at \(now): \(text)" }

  // MARK: Network

  private func after(_ delay: Int, _ event: @escaping () -> Void) {
    events[now + delay, default: []].append(event)
  }
  private func oneIn(_ count: Int) -> Bool { Int.random(in: 0..<count, using: &random) == 0 }

  private func later(_ event: @escaping () -> Void) {
    let longest = oneIn(12) ? 90 : 3
    after(.random(in: 1...longest, using: &random), event)
  }

  /// - Parameter then: gets the entry's index, or `nil` if the log refused it.
  private func propose(
    _ action: MigrationAction, by leader: Coordinator, then: @escaping (LogIndex?) -> Void = { _ in }
  ) {
    later { [self] in
      let epoch = omitted == .epochs ? record?.epoch ?? .zero : leader.writes.epoch
      let index = group.commit(action, epoch: epoch) ? group.index : nil
      if index != nil, let record { leader.record = record }
      after(1) { then(index) }
    }
  }

  private func isFenced(_ leader: Coordinator) -> Bool {
    omitted != .fencing && leader.writes.epoch < storeEpoch
  }

  // MARK: Clients

  private func send(_ write: Write) {
    guard !acknowledged.contains(write) else { return }
    after(12) { self.send(write) }
    later { [self] in
      guard let leader = oneIn(5) ? coordinators.randomElement(using: &random) : coordinators.last else {
        return
      }
      guard leader.record.writeRoute == .group else { return forward(write, by: leader) }
      later { [self] in
        guard case .advanced(let advance) = group.put(Self.key, write.value, write.session, write.ordinal)
        else { return }
        if advance.operations > 0 { applied(write) }
        acknowledge(write)
      }
    }
  }

  private func acknowledge(_ write: Write) {
    if !history.contains(write) { fail("\(write) was acknowledged and not applied") }
    guard !oneIn(5), acknowledged.insert(write).inserted, write.number < .max else { return }
    send(Write(writer: write.writer, number: write.number + 1))
  }

  private func forward(_ write: Write, by leader: Coordinator) {
    guard leader.isReady, !leader.busyWriters.contains(write.writer),
      leader.writes.begin(under: leader.record)
    else { return }
    leader.busyWriters.insert(write.writer)
    func end(isSettled: Bool) {
      leader.busyWriters.remove(write.writer)
      leader.writes.end(isSettled: isSettled)
      if isSettled { acknowledge(write) } else if leader === coordinators.last { claim() }
    }
    let answer = group.store.sessionTable().answer(
      to: write.ordinal, of: write.session, record: group.store.session(write.session))
    if answer != nil { return end(isSettled: true) }
    let timesOut = oneIn(10)
    if timesOut { after(2) { end(isSettled: false) } }
    later { [self] in
      guard !isFenced(leader) else { return }
      writeStore(write.value)
      applied(write)
      if omitted != .receipts { receipts.append(write) }
      if timesOut { return }
      propose(.settle(write.session, write.ordinal, isConflict: false), by: leader) { [self] index in
        end(isSettled: index != nil)
        if index != nil { later { self.receipts.removeAll { $0 == write } } }
      }
    }
  }

  // MARK: Coordinators

  private func claim() {
    later { [self] in
      guard let leader = beginEpoch() else { return }
      coordinators.append(leader)
      fence(by: leader) { [self] in
        leader.isReady = true
        leader.state.beganFollowing(now: time)
        round(leader)
      }
    }
  }

  /// - Returns: `nil` if the migration is finished.
  private func beginEpoch() -> Coordinator? {
    guard let record, group.commit(.claim, epoch: record.epoch) else { return nil }
    return Coordinator(group.record, now: time)
  }

  private func fence(by leader: Coordinator, then: @escaping () -> Void) {
    later { [self] in
      guard !isFenced(leader) else { return }
      storeEpoch = leader.writes.epoch
      later { [self] in recover(leader.record.owner == .store ? receipts[...] : [], by: leader, then: then) }
    }
  }

  private func recover(_ found: ArraySlice<Write>, by leader: Coordinator, then: @escaping () -> Void) {
    guard let write = found.first else { return then() }
    propose(.settle(write.session, write.ordinal, isConflict: false), by: leader) { [self] index in
      guard index != nil else { return }
      receipts.removeAll { $0 == write }
      recover(found.dropFirst(), by: leader, then: then)
    }
  }

  private func round(_ leader: Coordinator) {
    if omitted == .oneOrderedCopier { copy(by: leader) { _, _ in } }
    leader.state.sampleShadow(in: leader.record.phase, now: time)
    synchronize(leader) { [self] in
      guard oneIn(3), let cutover = try? Cutover(leader.record, leader.state, pushes: 0, now: time) else {
        return round(leader)
      }
      if isFinishWanted, now > Self.finishTime { finish() }
      drive(cutover, by: leader)
    }
  }

  private func synchronize(_ leader: Coordinator, then: @escaping () -> Void) {
    let round = leader.state.beganRound(now: time)
    copy(by: leader) { [self] group, store in
      leader.state.compared(.init(groupRoot: SHA256.digest(group), storeRoot: SHA256.digest(store)))
      leader.state.endedRound(round, now: time)
      then()
    }
  }

  /// Copies the owner's value, except now and then, as when the store refuses a conditional write.
  /// - Parameter then: gets the owner's value as it was read, and the copy's value after the write.
  private func copy(by leader: Coordinator, then: @escaping (_ group: [UInt8], _ store: [UInt8]) -> Void) {
    let isLeftOut = oneIn(10)
    if leader.record.owner == .store {
      let read = storeValue
      return propose(.copy(MigratingState.put(Self.key, isLeftOut ? groupValue : read)), by: leader) {
        [self] index in if index != nil { then(groupValue, read) }
      }
    }
    later { [self, groupValue] in
      guard !isFenced(leader) else { return }
      if !isLeftOut { writeStore(groupValue) }
      then(groupValue, storeValue)
    }
  }

  // MARK: Cutovers

  private func drive(_ cutover: Cutover, by leader: Coordinator, freeze: LogIndex? = nil) {
    var isRunning = true
    if let watchdog = cutover.watchdog {
      // A timer may fire although its step has just ended.
      let firesLate = oneIn(4)
      after(max(1, Int((watchdog.deadline - time) / .milliseconds(1)))) { [self] in
        if isRunning || firesLate { unfreeze(with: watchdog.action, by: leader) }
      }
    }
    func report(_ event: Cutover.Event) {
      isRunning = false
      var next = cutover
      next.receive(event, leader.state, now: time)
      drive(next, by: leader, freeze: freeze ?? leader.record.freeze)
    }
    switch cutover.step {
    case .commit(let action):
      propose(action, by: leader) { report($0.map { .committed(at: $0) } ?? .refused) }
    case .drain: drain(leader) { report(.drained(isSettled: $0)) }
    case .align: synchronize(leader) { report(.completed) }
    case .checkStore: later { [self] in report(oneIn(20) ? .failed("the store is not ready") : .completed) }
    case .end(let result):
      if let freeze, record?.freeze == freeze { fail("a cutover ended and left writes frozen") }
      switch result {
      case .success: switches += 1
      case .failure(let abort): aborts.insert(abort.description)
      }
      round(leader)
    }
  }

  private func unfreeze(with thaw: MigrationAction, by leader: Coordinator) {
    guard omitted == .onlyTheLogUnfreezes else { return propose(thaw, by: leader) }
    leader.record = leader.record.applying(thaw, of: leader.record.epoch, at: .zero) ?? leader.record
  }

  private func drain(_ leader: Coordinator, then: @escaping (_ isSettled: Bool) -> Void) {
    if omitted == .drainBeforeComparing { return then(true) }
    if leader.writes.inFlight == 0 { return then(leader.writes.isDrained) }
    if leader === coordinators.last { after(1) { self.drain(leader, then: then) } }
  }

  /// Runs `migrate finish` beside the cutover that is about to begin.
  private func finish() {
    guard let checked = record else { return }
    isFinishWanted = false
    after(.random(in: 1...20, using: &random)) { [self] in
      let wasFrozen = record?.freeze != nil
      guard let leader = beginEpoch() else { return }
      if omitted != .finishKeepsTheOwner, leader.record.obstacleToFinish(checked: checked) != nil {
        finishesAfterSwitch += 1
        isFinishWanted = true
        return claim()
      }
      fence(by: leader) { [self] in
        propose(.finish, by: leader) { [self] index in
          guard index != nil else { return }
          if wasFrozen { finishesInFreeze += 1 }
          if owner != checked.owner { fail("finish checked the \(checked.owner), and kept the \(owner)") }
        }
      }
    }
  }
}
