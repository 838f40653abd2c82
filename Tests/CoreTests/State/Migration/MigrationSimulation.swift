import StreamDiffCore
@testable import CoreSupport

/// Two retrying writers of one key, coordinators that keep switching its owner, and a store, on virtual time.
///
/// The log, the session table, the admission of forwarded writes, the gates and the cutover are the real ones. The store,
/// fencing and copying are models. Any request may take very long, and a former coordinator goes on with the record that
/// it last saw. In half of the runs, an operator finishes the migration during a cutover.
///
/// Each write appends to the key's value, so a value shows every write that it rests on.
final class MigrationSimulation {
  enum Rule: CaseIterable {
    case epochs, onlyTheLogUnfreezes, fencing, receipts, oneOrderedCopier, drainBeforeComparing
    case finishKeepsTheOwner
    case marks, incarnations, evictionCounters

    var needsStoreFaults: Bool { [.marks, .incarnations, .evictionCounters].contains(self) }
  }

  struct Write: Hashable {
    let writer: UInt8
    let number: UInt8

    var session: SessionID { SessionID(high: 0, low: UInt64(writer)) }
    var ordinal: Ordinal { Ordinal(UInt64(number)) }
    var value: [UInt8] { [writer, number] }
  }

  final class Coordinator {
    var record: MigrationRecord
    var writes: ForwardedWrites
    var state: CoordinatorState
    var isReady = false
    var prover = Prover()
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
  private static let faultTimes = 50..<400

  let hasStoreFaults: Bool
  var group: MigratingState
  var store = SimulatedStore()
  var verdicts: Set<StoreProof.Verdict> = []
  let omitted: Rule?
  private var random: SplitMix64
  private var events: [Int: [() -> Void]] = [:]
  private var now = 0
  private var coordinators: [Coordinator] = []
  /// Clients' writes in the order in which either side applied them.
  private var history: [UInt8] = []
  /// The group's value and the owner after the last event.
  private var checked: (value: [UInt8], owner: MigrationSide?) = ([], nil)
  private var acknowledged: Set<Write> = []
  private var isFinishWanted: Bool
  private(set) var switches = 0
  /// The reasons for which cutovers were aborted.
  private(set) var aborts: Set<String> = []
  /// How often `finish` ended a freeze, and how often a switch came first.
  private(set) var finishesInFreeze = 0
  private(set) var finishesAfterSwitch = 0
  /// The faults that took an acknowledged write from an owning store.
  private(set) var harmfulFaults: [SimulatedStore.Fault] = []
  private(set) var hasOwnerFailedOver = false
  private(set) var violation: String?

  var acknowledgedWrites: Int { acknowledged.count }
  var isSuspended: Bool { record?.suspension != nil }
  private var time: Duration { .milliseconds(now) }
  /// `nil` once the migration has finished in the group.
  private var record: MigrationRecord? { group.store.controls.migration(of: .default) }
  private var owner: MigrationSide { record?.owner ?? .group }
  private var groupValue: [UInt8] { group.store.values(of: .default)[Self.key] ?? [] }
  private var ownerValue: [UInt8] { owner == .group ? groupValue : store.content.value }
  private var isWriteLost: Bool { !acknowledged.isSubset(of: Self.writes(in: ownerValue)) }

  init(seed: UInt64, omitting rule: Rule? = nil, hasStoreFaults: Bool = false) {
    let hasStoreFaults = hasStoreFaults || rule?.needsStoreFaults == true
    omitted = rule
    self.hasStoreFaults = hasStoreFaults
    random = SplitMix64(seed: seed)
    group = MigratingState(origin: seed % 2 == 0 ? .store : .group)
    isFinishWanted = seed % 4 >= 2 && !hasStoreFaults
    claim()
    for _ in 0..<6 { after(.random(in: 1..<Self.duration, using: &random)) { self.claim() } }
    for writer: UInt8 in 1...2 { send(Write(writer: writer, number: 1)) }
    for _ in 0..<(hasStoreFaults ? 1 + seed % 3 : 0) {
      after(.random(in: Self.faultTimes, using: &random)) { self.harmStore() }
    }
    run(until: hasStoreFaults ? Self.faultTimes.upperBound + 200 : Self.duration)
    while isWriteLost, !isSuspended, violation == nil {
      if now > 2 * Self.duration { fail("an acknowledged write is lost, and the migration goes on") }
      run(until: now + 100)
    }
    events = [:]
    for leader in coordinators { leader.prover.waiting = [] }
  }

  private func run(until end: Int) {
    while now < end, violation == nil {
      now += 1
      for event in events.removeValue(forKey: now) ?? [] {
        event()
        checkInvariants()
      }
    }
  }

  private func harmStore() {
    let faults: [SimulatedStore.Fault] = [.failover, .failover, .restore, .eviction]
    guard !isSuspended, let fault = faults.randomElement(using: &random) else { return }
    let wasLost = isWriteLost
    store.suffer(fault, using: &random)
    if isWriteLost, !wasLost { harmfulFaults.append(fault) }
    if fault == .failover, owner == .store { hasOwnerFailedOver = true }
  }

  // MARK: Invariants

  private static func writes(in value: [UInt8]) -> Set<Write> {
    Set(stride(from: 0, to: value.count, by: 2).map { Write(writer: value[$0], number: value[$0 + 1]) })
  }

  private func checkInvariants() {
    let (value, record) = (groupValue, record)
    let owner = record?.owner ?? .group
    if value != checked.value, !value.starts(with: checked.value) {
      fail("the group went from \(checked.value) back to \(value)")
    }
    if owner == .group, checked.owner == .store, isWriteLost { fail("the group took over without a write") }
    checked = (value, owner)
    guard store.faults.isEmpty else { return }
    let found = owner == .group ? value : store.content.value
    if found != history { fail("the owner has \(found) after \(history)") }
    if record?.suspension != nil { fail("the migration was suspended without a fault") }
  }

  /// - Parameter value: the value to which the write was appended.
  private func applied(_ write: Write, to value: [UInt8]) {
    if Self.writes(in: value).contains(write) { fail("\(write) was applied twice") }
    history += write.value
  }

  private func writeStore(_ value: [UInt8], receipt: Write? = nil) {
    if record?.isFinished ?? true { fail("the store was written after the finish") }
    var content = store.content
    content.value = value
    if let receipt { content.receipts.append(receipt) }
    store.content = content
  }

  private func fail(_ text: String) { violation = violation ?? "at \(now): \(text)" }

  // MARK: Network

  func after(_ delay: Int, _ event: @escaping () -> Void) {
    events[now + delay, default: []].append(event)
  }
  private func oneIn(_ count: Int) -> Bool { Int.random(in: 0..<count, using: &random) == 0 }

  func later(_ event: @escaping () -> Void) {
    let longest = oneIn(12) ? 90 : 3
    after(.random(in: 1...longest, using: &random), event)
  }

  /// - Parameter then: gets the entry's index, or `nil` if the log refused it.
  func propose(
    _ action: MigrationAction, by leader: Coordinator, then: @escaping (LogIndex?) -> Void = { _ in }
  ) {
    later { [self] in
      let epoch = omitted == .epochs ? record?.epoch ?? .zero : leader.writes.epoch
      let index = group.commit(action, epoch: epoch) ? group.index : nil
      if index != nil, let record { leader.record = record }
      after(1) { then(index) }
    }
  }

  /// A store that has gone back to an earlier epoch refuses requests too.
  func isFenced(_ leader: Coordinator) -> Bool {
    if leader.writes.epoch > store.content.epoch { endEpoch(of: leader) }
    return omitted != .fencing && leader.writes.epoch != store.content.epoch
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
        let old = groupValue
        guard
          case .advanced(let advance) = group.put(Self.key, old + write.value, write.session, write.ordinal)
        else { return }
        if advance.operations > 0 { applied(write, to: old) }
        acknowledge(write)
      }
    }
  }

  private func acknowledge(_ write: Write) {
    if !Self.writes(in: owner == .group ? groupValue : history).contains(write) {
      fail("\(write) was acknowledged and not applied")
    }
    guard !oneIn(5), acknowledged.insert(write).inserted, write.number < .max else { return }
    send(Write(writer: write.writer, number: write.number + 1))
  }

  private func forward(_ write: Write, by leader: Coordinator) {
    guard leader.isReady, !leader.prover.hasFailed, !leader.busyWriters.contains(write.writer),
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
      applied(write, to: store.content.value)
      writeStore(store.content.value + write.value, receipt: omitted == .receipts ? nil : write)
      if timesOut { return }
      prove(by: leader) { [self] isProved in
        guard isProved else { return leader.writes.end(isSettled: false) }
        propose(.settle(write.session, write.ordinal, isConflict: false), by: leader) { [self] index in
          end(isSettled: index != nil)
          if index != nil { later { self.store.content.receipts.removeAll { $0 == write } } }
        }
      }
    }
  }

  // MARK: Coordinators

  private func claim() {
    later { [self] in
      guard let previous = record?.epoch, let leader = beginEpoch() else { return }
      coordinators.append(leader)
      beginProof(by: leader, after: previous) { [self] in
        fence(by: leader) { [self] in
          leader.isReady = true
          leader.state.beganFollowing(now: time)
          round(leader)
        }
      }
    }
  }

  /// - Returns: `nil` if the migration is finished or suspended.
  private func beginEpoch() -> Coordinator? {
    guard let record, record.usesStore, group.commit(.claim, epoch: record.epoch) else { return nil }
    return Coordinator(group.record, now: time)
  }

  func endEpoch(of leader: Coordinator) {
    if !exchange(&leader.prover.hasFailed, with: true), leader === coordinators.last { claim() }
  }

  private func fence(by leader: Coordinator, then: @escaping () -> Void) {
    later { [self] in
      guard omitted == .fencing || leader.writes.epoch >= store.content.epoch else { return }
      store.content.epoch = leader.writes.epoch
      prove(by: leader) { [self] isProved in
        guard isProved else { return }
        later { [self] in
          let found = leader.record.owner == .store ? store.content.receipts : []
          guard !found.isEmpty else { return then() }
          prove(by: leader) { [self] in if $0 { recover(found[...], by: leader, then: then) } }
        }
      }
    }
  }

  private func recover(_ found: ArraySlice<Write>, by leader: Coordinator, then: @escaping () -> Void) {
    guard let write = found.first else { return then() }
    propose(.settle(write.session, write.ordinal, isConflict: false), by: leader) { [self] index in
      guard index != nil else { return }
      store.content.receipts.removeAll { $0 == write }
      recover(found.dropFirst(), by: leader, then: then)
    }
  }

  private func round(_ leader: Coordinator) {
    if omitted == .oneOrderedCopier { copy(by: leader) { _, _ in } }
    leader.state.sampleShadow(in: leader.record.phase, now: time)
    synchronize(leader) { [self] in
      guard oneIn(3) else { return round(leader) }
      prove(by: leader) { [self] isProved in
        guard isProved else { return }
        guard let cutover = try? Cutover(leader.record, leader.state, pushes: 0, now: time) else {
          return round(leader)
        }
        if isFinishWanted, now > Self.finishTime { finish() }
        drive(cutover, by: leader)
      }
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
      let read = store.content.value
      return prove(by: leader) { [self] isProved in
        guard isProved else { return }
        propose(.copy(MigratingState.put(Self.key, isLeftOut ? groupValue : read)), by: leader) {
          [self] index in
          if index != nil { then(groupValue, read) }
        }
      }
    }
    later { [self, groupValue] in
      guard !isFenced(leader) else { return }
      if !isLeftOut { writeStore(groupValue) }
      then(groupValue, store.content.value)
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
    case .checkStore:
      prove(by: leader) { [self] isProved in
        let mayEvict = leader.prover.proof?.servers.contains { $0.policy == .allKeys } == true
        later { [self] in
          let isReady = !oneIn(20) && isProved && !(mayEvict && leader.record.owner == .group)
          report(isReady ? .completed : .failed("the store is not ready"))
        }
      }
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
