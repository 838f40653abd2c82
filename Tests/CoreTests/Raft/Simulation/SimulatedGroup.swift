import StreamDiffCore
@testable import CoreSupport

/// A group on virtual time. What happens, and when, follows from the seed.
///
/// A replica is busy while its disk writes, as the real one is: what arrives waits, and only its `HeartbeatRepeater` speaks. In
/// some runs it goes on meanwhile, which the core allows.
struct SimulatedGroup {
  private enum Event {
    case arrival(Message, from: NodeID, to: NodeID)
    case reconnection(Reconnection, of: NodeID, at: Int)
    case synced(Int, life: Int)
    case resumed(Int, life: Int)
  }

  /// What a process loses when it ends.
  private struct Process {
    /// Counts the starts, so that events of earlier ones are ignored.
    var life = 0
    var inbox: [(sender: NodeID, message: Message)] = []
    var reconnections: [(peer: NodeID, result: Reconnection)] = []
    /// Work that is not durable yet; the disk does one after the other.
    var writes: [Ready] = []
    var repeater: HeartbeatRepeater?
    var isPaused = false
    /// Whether a sync ended during the pause.
    var hasMissedSync = false
    /// Proposals of this leadership that are in the log and not committed.
    var proposals: [(entry: EntryID, operation: Int)] = []
    /// Reads under way, and those that wait for the state.
    var asked: [Int] = []
    var confirmed: [(index: LogIndex, operation: Int)] = []
  }

  /// A replica's clock: `now` of its core.
  private struct Clock {
    var (base, start) = (Duration.zero, Duration.zero)
    /// Its speed in thousandths of the real one.
    var speed = 1000

    func local(_ time: Duration) -> Duration { base + (time - start) * speed / 1000 }
    /// Never too early.
    func global(_ local: Duration) -> Duration { start + (local - base) * 1000 / speed + .microseconds(1) }
  }

  /// How often messages are lost, repeated or late, and syncs slow: once in so many; 0 for never.
  struct Faults {
    var loss = 0
    var repetition = 0
    var delay = 0
    var slowSync = 0
    /// The time of a slow sync.
    var slowness = Duration.seconds(1)
    /// The replicas whose syncs may be slow; `nil` for all.
    var slowDisks: [Int]?
    /// A replica that hears everything so much later.
    var late: (replica: Int, by: Duration)?
  }

  private(set) var now = Duration.zero
  var replicas: [ModelReplica]
  var promises: Promises
  private(set) var clients = ClientHistory()
  var faults = Faults()
  var random: SplitMix64
  /// Whether replicas go on while their disk writes.
  var isPipelined = false
  var mistake: Mistake?
  /// Links that carry nothing, as `from * 16 + to`.
  private var cut: Set<Int> = []
  private var processes: [Process]
  private var clocks: [Clock]
  /// The voters with which the group begins.
  let founders: Members
  private let timers: RaftTimers
  /// Later events first.
  private var events: [(time: Duration, event: Event)] = []

  /// - Parameters:
  ///   - count: the voters with which the group begins.
  ///   - spares: replicas that may become members later.
  init(replicas count: Int, spares: Int = 0, timers: RaftTimers = RaftTimers(), seed: Int) throws {
    let ids = (1...count + spares).map { NodeID(UInt64($0)) }
    founders = Members(voters: Array(ids.prefix(count)))
    promises = Promises(founders)
    random = SplitMix64(seed: seed)
    replicas = ids.map { ModelReplica($0) }
    self.timers = timers
    processes = ids.map { _ in Process() }
    clocks = ids.map { _ in Clock() }
    if spares > 0 { found() }
    for position in replicas.indices { try start(position) }
  }

  // MARK: Time

  mutating func run(until end: Duration) throws {
    while true {
      var (next, timer): (Duration, Int?) = (events.last?.time ?? end + .seconds(1), nil)
      for position in replicas.indices {
        guard let deadline = deadline(of: position), deadline < next else { continue }
        (next, timer) = (deadline, position)
      }
      guard next <= end else { break }
      now = max(now, next)
      if let timer { try wake(timer) } else if let (_, event) = events.popLast() { try handle(event) }
    }
    now = end
  }

  func isBusy(_ position: Int) -> Bool {
    processes[position].isPaused || !isPipelined && !processes[position].writes.isEmpty
  }

  private func deadline(of position: Int) -> Duration? {
    guard !processes[position].isPaused else { return nil }
    let deadline =
      isBusy(position) ? processes[position].repeater?.deadline : replicas[position].core?.deadline
    return deadline.map { clocks[position].global($0) }
  }

  func localTime(_ position: Int) -> Duration { clocks[position].local(now) }

  private mutating func schedule(_ event: Event, after delay: Duration) {
    let time = now + delay
    var position = events.count
    while position > 0, events[position - 1].time <= time { position -= 1 }
    events.insert((time, event), at: position)
  }

  private mutating func wake(_ position: Int) throws {
    guard isBusy(position) else { return try work(position) }
    promises.count("heartbeat repeated")
    let time = localTime(position)
    try send(processes[position].repeater?.takeHeartbeats(now: time) ?? [], from: position)
  }

  private mutating func handle(_ event: Event) throws {
    switch event {
    case .arrival(let message, let sender, let receiver):
      guard let to = position(of: receiver), replicas[to].core != nil else { return }
      processes[to].inbox.append((sender, message))
      guard isBusy(to) else { return try work(to) }
      if !processes[to].isPaused, case .heartbeat(let heartbeat) = message,
        let answer = processes[to].repeater?.answer(
          to: heartbeat, from: sender, now: localTime(to))
      {
        try send([answer], from: to)
      }
    case .reconnection(let result, let peer, let position):
      guard replicas[position].core != nil else { return }
      processes[position].reconnections.append((peer, result))
      if !isBusy(position) { try work(position) }
    case .synced(let position, let life):
      guard life == processes[position].life else { return }
      guard !processes[position].isPaused else { return processes[position].hasMissedSync = true }
      try goOn(position, afterSync: true)
    case .resumed(let position, let life):
      guard life == processes[position].life else { return }
      let isSynced = processes[position].hasMissedSync
      (processes[position].isPaused, processes[position].hasMissedSync) = (false, false)
      try goOn(position, afterSync: isSynced)
    }
  }

  private mutating func goOn(_ position: Int, afterSync: Bool) throws {
    if afterSync {
      // What only waited for the write needs no sync of its own.
      repeat {
        try finish(processes[position].writes.removeFirst(), at: position)
      } while processes[position].writes.first.map { !$0.needsPersist } ?? false
      if !processes[position].writes.isEmpty { sync(position) }
    }
    if !isBusy(position) { try work(position) }
  }

  // MARK: A replica's work

  /// Handles all that has arrived, then timers that are due, and does what the core asks for.
  private mutating func work(_ position: Int) throws {
    let inbox = processes[position].inbox
    processes[position].inbox.removeAll()
    let time = localTime(position)
    for (sender, message) in inbox {
      let message = mistake?.altered(arriving: message) ?? message
      replicas[position].receive(message, from: sender, now: time)
    }
    for (peer, result) in exchange(&processes[position].reconnections, with: []) {
      replicas[position].core?.reconnected(to: peer, result, roundTrip: { _ in .milliseconds(10) }, now: time)
    }
    replicas[position].core?.tick(now: time)
    try settle(position)
  }

  mutating func settle(_ position: Int) throws {
    while !isBusy(position), let ready = takeReady(position) {
      try promises.check(ready, of: replicas[position], in: replicas)
      let time = localTime(position)
      try send(replicas[position].immediateMessages(of: ready, now: time), from: position)
      if let committed = ready.committed { try apply(committed, at: position) }
      if ready.leadership == .lost { try loseProposals(position) }
      for read in ready.reads { try answer(read, at: position) }
      if mistake == .answersBeforeSync { try send(ready.messagesAfterPersist, from: position) }
      if mistake == .countsItselfBeforeSync { replicas[position].core?.persisted(through: ready.number) }
      if ready.needsPersist || !processes[position].writes.isEmpty {
        processes[position].writes.append(ready)
        processes[position].repeater = replicas[position].core?.repeater(now: time)
        if processes[position].writes.count == 1 { sync(position) }
      } else {
        try finish(ready, at: position)
      }
    }
  }

  private mutating func sync(_ position: Int) {
    let isSlow = happens(faults.slowSync) && faults.slowDisks?.contains(position) != false
    let time = isSlow ? faults.slowness : .microseconds(Int.random(in: 100...2000, using: &random))
    schedule(.synced(position, life: processes[position].life), after: time)
  }

  private mutating func finish(_ ready: Ready, at position: Int) throws {
    replicas[position].disk.write(ready)
    if mistake != .countsItselfBeforeSync { replicas[position].core?.persisted(through: ready.number) }
    if mistake != .answersBeforeSync { try send(ready.messagesAfterPersist, from: position) }
  }

  private mutating func send(_ messages: [Envelope], from sender: Int) throws {
    for envelope in messages {
      try promises.check(envelope, from: replicas[sender])
      // Replicas that were removed and wiped are gone.
      guard let receiver = self.position(of: envelope.to) else { continue }
      guard !cut.contains(sender * 16 + receiver), !happens(faults.loss) else { continue }
      let message = mistake?.altered(leaving: envelope.message, replicas[sender]) ?? envelope.message
      for _ in 0..<(happens(faults.repetition) ? 2 : 1) {
        let time = happens(faults.delay) ? 1_000_000 : 5000
        let extra = faults.late.map { $0.replica == receiver ? $0.by : .zero } ?? .zero
        schedule(
          .arrival(message, from: replicas[sender].id, to: envelope.to),
          after: extra + .microseconds(Int.random(in: 50...time, using: &random)))
      }
    }
  }

  /// Once in `count` times.
  mutating func happens(_ count: Int) -> Bool { count > 0 && Int.random(in: 0..<count, using: &random) == 0 }

  // MARK: Clients

  private mutating func apply(_ committed: ClosedRange<LogIndex>, at position: Int) throws {
    replicas[position].apply(through: committed.upperBound)
    while let (entry, operation) = processes[position].proposals.first, entry.index <= committed.upperBound {
      processes[position].proposals.removeFirst()
      guard let applied = replicas[position].log.entry(at: entry.index) else { continue }
      if mistake != .confusesProposals, applied.id != entry {
        throw Violation("\(replicas[position]) still waits for entry \(entry.text)")
      }
      try clients.wrote(operation, applied)
    }
    let ready = processes[position].confirmed.filter { $0.index <= committed.upperBound }
    processes[position].confirmed.removeAll { $0.index <= committed.upperBound }
    for (_, operation) in ready { try clients.read(operation, seeing: committed.upperBound) }
  }

  /// Whoever waits is told at once that the result is unknown.
  private mutating func loseProposals(_ position: Int) throws {
    guard mistake != .confusesProposals else { return }
    for (_, operation) in processes[position].proposals { try clients.gaveUp(operation) }
    processes[position].proposals.removeAll()
  }

  private mutating func answer(_ read: ReadAnswer, at position: Int) throws {
    let operation = Int(read.id.rawValue)
    processes[position].asked.removeAll { $0 == operation }
    guard let index = read.index else { return try clients.gaveUp(operation) }
    promises.count("read")
    guard replicas[position].applied < index else {
      return try clients.read(operation, seeing: replicas[position].applied)
    }
    processes[position].confirmed.append((index, operation))
  }

  /// - Returns: the entry of the write, if the replica takes it.
  @discardableResult mutating func write(at position: Int) throws -> EntryID? {
    guard !isBusy(position), replicas[position].core?.status.role == .leader else { return nil }
    let operation = clients.begin()
    guard let entry = replicas[position].core?.propose([ClientHistory.payload(of: operation)]) else {
      try clients.gaveUp(operation)
      return nil
    }
    processes[position].proposals.append((entry, operation))
    try settle(position)
    return entry
  }

  mutating func read(at position: Int) throws {
    guard !isBusy(position), replicas[position].core?.status.role == .leader else { return }
    let operation = clients.begin()
    if mistake == .readsWithoutConfirmation {
      return try clients.read(operation, seeing: replicas[position].applied)
    }
    guard replicas[position].core?.read(ReadID(UInt64(operation))) == true else {
      return try clients.gaveUp(operation)
    }
    processes[position].asked.append(operation)
    try settle(position)
  }

  mutating func transfer(from position: Int, to target: Int) throws {
    guard !isBusy(position) else { return }
    let (target, time) = (replicas[target].id, localTime(position))
    if replicas[position].core?.transfer(to: target, now: time) == true { try settle(position) }
  }

  // MARK: What befalls replicas

  /// Has no effect on a replica that belongs to no group yet.
  mutating func start(_ position: Int) throws {
    guard let members = history(of: replicas[position]) else { return }
    try promises.checkStart(of: replicas[position])
    let (seed, time) = (random.next(), localTime(position))
    replicas[position].start(members: members, timers: timers, random: seed, now: time)
    try settle(position)
  }

  /// Loses what was not synced. Of a write under way, any beginning may be on disk.
  mutating func crash(_ position: Int) throws {
    guard replicas[position].core != nil else { return }
    for ready in processes[position].writes {
      let parts = ready.entries.count + 2
      let written = happens(2) ? parts : Int.random(in: 0...parts, using: &random)
      replicas[position].disk.write(ready, parts: written)
      guard written == parts else { break }
    }
    let lost = processes[position]
    for operation in lost.asked + lost.proposals.map(\.operation) + lost.confirmed.map(\.operation) {
      try clients.gaveUp(operation)
    }
    processes[position] = Process(life: lost.life + 1)
    replicas[position].core = nil
    // The state lags behind what was applied, and never behind the log's beginning.
    let dropped = replicas[position].disk.firstIndex.rawValue - 1
    let applied = replicas[position].applied.rawValue
    replicas[position].applied = LogIndex(UInt64.random(in: dropped...applied, using: &random))
    if mistake == .forgetsOnCrash {
      replicas[position].disk = ModelLog()
      replicas[position].applied = .zero
    }
    forgetLists(position)
  }

  /// The replica comes back as a new one, with another number and an empty disk.
  mutating func replace(_ position: Int, by replica: ModelReplica) throws {
    try crash(position)
    replicas[position] = replica
  }

  /// The replica starts again with the state of another one in the place of its own.
  mutating func copyState(of source: Int, to position: Int) throws {
    let copy = replicas[source]
    guard let term = copy.log.term(at: copy.applied) else { return }
    try crash(position)
    replicas[position].disk.begin(after: EntryID(copy.applied, term: term))
    replicas[position].applied = copy.applied
    if let list = copy.lists.last, list.group.version > replicas[position].lists.last?.group.version ?? 0 {
      replicas[position].lists.append(list)
    }
    promises.count("copy")
    try start(position)
  }

  /// The process stops for a while, as by SIGSTOP. Its disk goes on.
  mutating func pause(_ position: Int, for time: Duration) {
    guard replicas[position].core != nil, !processes[position].isPaused else { return }
    processes[position].isPaused = true
    schedule(.resumed(position, life: processes[position].life), after: time)
  }

  mutating func dropLog(_ position: Int) {
    guard processes[position].writes.isEmpty else { return }
    replicas[position].log.drop(through: replicas[position].applied)
    replicas[position].disk.drop(through: replicas[position].applied)
  }

  /// From now on the replica's clock has this speed, in thousandths of the real one.
  mutating func setClock(of position: Int, speed: Int) {
    clocks[position] = Clock(base: localTime(position), start: now, speed: speed)
  }

  mutating func limitMessages(of position: Int, to bytes: Int) { replicas[position].messageBytes = bytes }

  /// Tells a replica what it has found at a peer whose connection has ended.
  mutating func report(_ result: Reconnection, of peer: Int, to position: Int, after delay: Duration = .zero)
  {
    schedule(.reconnection(result, of: replicas[peer].id, at: position), after: delay)
  }

  mutating func cutLink(from sender: Int, to receiver: Int) { cut.insert(sender * 16 + receiver) }

  /// Cuts all links of this replica, and of no other.
  mutating func isolate(_ position: Int) {
    cut = []
    for other in replicas.indices where other != position {
      cutLink(from: position, to: other)
      cutLink(from: other, to: position)
    }
  }

  /// Ends all faults and starts what is down.
  mutating func heal() throws {
    (cut, faults) = ([], Faults())
    for position in replicas.indices where replicas[position].core == nil { try start(position) }
  }
}

extension RaftCore {
  mutating func propose(_ payloads: [[UInt8]]) -> EntryID? {
    propose(encoded: payloads.map { EncodedCommand($0) })
  }
}
