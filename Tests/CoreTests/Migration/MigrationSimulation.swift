import StreamDiffCore

/// Two retrying writers of one key, coordinators that keep switching its owner, and a store, on virtual time.
///
/// The log, the phases, the session table and the admission of forwarded writes are the real ones. The coordinator's
/// sequence of requests is a model. Any request may take very long, and a former coordinator goes on with the record
/// that it last saw.
final class MigrationSimulation {
  enum Rule: CaseIterable {
    case epochs, onlyTheLogUnfreezes, fencing, receipts, oneOrderedCopier, drainBeforeComparing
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
    var isReady = false
    var busyWriters: Set<UInt8> = []

    init(_ record: MigrationRecord) {
      self.record = record
      writes = ForwardedWrites(epoch: record.epoch)
    }
  }

  private static let key: [UInt8] = [1]
  private static let duration = 1500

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
  private(set) var switches = 0
  private(set) var violation: String?

  var acknowledgedWrites: Int { acknowledged.count }
  private var groupValue: [UInt8] { group.store.values(of: .default)[Self.key] ?? [] }

  init(seed: UInt64, omitting rule: Rule? = nil) {
    omitted = rule
    random = SplitMix64(seed: seed)
    group = MigratingState(origin: seed % 2 == 0 ? .store : .group)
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
    let found = group.record.owner == .group ? groupValue : storeValue
    if found != history.last?.value ?? [] { fail("the owner has \(found) after \(history.suffix(2))") }
  }

  private func applied(_ write: Write) {
    if history.contains(write) { fail("\(write) was applied twice") }
    history.append(write)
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

  private func propose(
    _ action: MigrationAction, by leader: Coordinator, then: @escaping (Bool) -> Void = { _ in }
  ) {
    later { [self] in
      let isApplied = group.commit(action, epoch: omitted == .epochs ? nil : leader.writes.epoch)
      if isApplied { leader.record = group.record }
      after(1) { then(isApplied) }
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
      storeValue = write.value
      applied(write)
      if omitted != .receipts { receipts.append(write) }
      if timesOut { return }
      propose(.settle(write.session, write.ordinal, isConflict: false), by: leader) { [self] isSettled in
        end(isSettled: isSettled)
        if isSettled { later { self.receipts.removeAll { $0 == write } } }
      }
    }
  }

  // MARK: Coordinators

  private func claim() {
    later { [self] in
      group.commit(.claim)
      let leader = Coordinator(group.record)
      coordinators.append(leader)
      later { [self] in
        guard !isFenced(leader) else { return }
        storeEpoch = leader.writes.epoch
        later { [self] in recover(leader.record.owner == .store ? receipts[...] : [], by: leader) }
      }
    }
  }

  private func recover(_ found: ArraySlice<Write>, by leader: Coordinator) {
    guard let write = found.first else {
      leader.isReady = true
      return round(leader)
    }
    propose(.settle(write.session, write.ordinal, isConflict: false), by: leader) { [self] isSettled in
      guard isSettled else { return }
      receipts.removeAll { $0 == write }
      recover(found.dropFirst(), by: leader)
    }
  }

  private func round(_ leader: Coordinator) {
    if omitted == .oneOrderedCopier { copy(by: leader) {} }
    copy(by: leader) { [self] in if oneIn(3) { cutOver(leader) } else { round(leader) } }
  }

  private func copy(by leader: Coordinator, then: @escaping () -> Void) {
    if leader.record.owner == .store {
      return propose(.copy(MigratingState.put(Self.key, storeValue)), by: leader) { if $0 { then() } }
    }
    later { [self, groupValue] in
      guard !isFenced(leader) else { return }
      storeValue = groupValue
      then()
    }
  }

  private func cutOver(_ leader: Coordinator) {
    let unfrozen = leader.record
    propose(.freeze, by: leader) { [self] isFrozen in
      guard isFrozen, let freeze = leader.record.freeze else { return }
      after(20) { [self] in
        if omitted != .onlyTheLogUnfreezes { return propose(.thaw(freeze: freeze), by: leader) }
        if leader.record.freeze == freeze { leader.record = unfrozen }
      }
      align(leader, freeze)
    }
  }

  private func align(_ leader: Coordinator, _ freeze: LogIndex) {
    guard leader.writes.isDrained || omitted == .drainBeforeComparing else {
      if leader === coordinators.last { after(2) { self.align(leader, freeze) } }
      return
    }
    copy(by: leader) { [self] in
      let isEqual = storeValue == groupValue
      propose(isEqual ? .switchOwner(freeze: freeze) : .thaw(freeze: freeze), by: leader) {
        [self] isApplied in
        if isEqual, isApplied { switches += 1 }
        round(leader)
      }
    }
  }
}
