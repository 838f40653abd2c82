import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffStorage

/// Schedules the peers and faults of a run, and checks its result. A peer takes memory only while it is active.
final class Fleet {
  struct Violation: Error, CustomStringConvertible {
    let description: String
  }

  /// Pushes go to the default keyspace. Pulls read this one.
  static let pulled = KeyspaceName("settings") ?? .default
  private static let crashInterval = 30
  private static let downtime = Duration.seconds(5)

  let options: FleetCommand
  let group: LoadedGroup
  let current = PeerContent(version: 2)
  let outdated = PeerContent(version: 1)
  var random: SeededRandom
  var report = FleetReport()
  /// The running transfers of each replica.
  var transfers: [[FleetTransfer]]
  private var pacers: [RetryPacer]
  /// The numbers of the writes that peers were told are applied.
  var acknowledged: [Int] = []
  private let sessions: SessionExpiryPolicy
  private var began = Duration.zero
  private var stormBegan = Duration.zero
  private var active = 0

  init(_ options: FleetCommand) throws {
    self.options = options
    sessions = SessionExpiryPolicy(lifetime: .seconds(options.sessionLifetime))
    group = try LoadedGroup(replicas: 5, sessions: sessions, seed: Seed(options.seed))
    random = SeededRandom(seed: ~options.seed)
    transfers = group.positions.map { _ in [] }
    pacers = group.positions.map { _ in RetryPacer() }
  }

  func run() throws -> FleetReport {
    try group.run(for: .seconds(5))
    let batch = OperationBatch(
      keyspace: Self.pulled, kind: .plain, operations: try EncodedOperations(current.puts))
    group.propose(.operations(batch), at: try leader()) { _ = try $0.get() }
    try group.run(for: .seconds(1))
    began = group.now
    arrive(0)
    for second in 0..<options.seconds {
      if second > 0, second.isMultiple(of: Self.crashInterval) {
        try crash(number: second / Self.crashInterval)
      }
      try runSecond()
    }
    try wait(.seconds(300), for: "all peers to finish") { active == 0 }
    // Nothing but their writes may remain of the peers.
    try wait((sessions.lifetime + sessions.remembered) * 2, for: "all sessions to be forgotten") {
      sessionRecords == 0
    }
    try group.run(for: Self.downtime * 2)
    try verify()
    report.digest = group.digest.description
    return report
  }

  // MARK: Peers

  private func arrive(_ number: Int) {
    start(number, id: number)
    guard number + 1 < options.peers else { return }
    group.after(.seconds(options.seconds) / options.peers) { self.arrive(number + 1) }
  }

  private func start(_ number: Int, id: Int) {
    active += 1
    FleetPeer(number, id: id, in: self).connect(to: random.below(transfers.count))
  }

  func finished(_ peer: FleetPeer) {
    active -= 1
    if peer.number >= options.peers { report.storm = group.now - stormBegan }
  }

  /// Returns the delay that a replica asks for when it ends a call in this way.
  func pushback(after end: FleetTransfer.End, at position: Int) -> Duration? {
    switch end {
    case .retry(.unavailable), .retry(.notLeader):
      options.noPushback ? nil : pacers[position].delay(now: group.now)
    default: nil
    }
  }

  /// Other peers are chosen in each period.
  func isPartitioned(_ id: Int) -> Bool {
    let (period, second) = Int((group.now - began).components.seconds).quotientAndRemainder(dividingBy: 120)
    return second < 30 && (id + period * 101) * 3 % 1000 < 3
  }

  // MARK: Faults

  private func leader() throws -> Int {
    guard let leader = group.leader else {
      throw Violation(description: "there is no leader at \(group.now)")
    }
    return leader
  }

  private func crash(number: Int) throws {
    let distance = number.isMultiple(of: 2) ? 0 : 1 + random.below(transfers.count - 1)
    let victim = (try leader() + distance) % transfers.count
    report[.crashes] += 1
    group.crash(victim)
    for transfer in transfers[victim] { transfer.end(.retry(.broken)) }
    group.after(Self.downtime) { try self.group.start(victim) }
    guard number == 2 else { return }
    stormBegan = group.now
    report[.storm] = options.peers * options.storm / 100
    for extra in 0..<report[.storm] {
      let id = random.below(options.peers)
      group.after(.microseconds(random.below(100_000))) { self.start(self.options.peers + extra, id: id) }
    }
  }

  // MARK: Checks

  private var sessionRecords: Int {
    group.positions.compactMap { group.replica($0)?.store.sessions.records }.max() ?? 0
  }

  private func runSecond() throws {
    let attempts = report[.attempts]
    try group.run(for: .seconds(1))
    for transfer in transfers.joined() where transfer.idle >= SessionLimits.idle {
      transfer.end(.retry(.silent))
    }
    report.raise(.peakAttempts, to: report[.attempts] - attempts)
    report.raise(.peakPeers, to: active)
    report.raise(.peakSessions, to: sessionRecords)
    report.raise(.peakLog, to: group.logBytes)
  }

  private func wait(_ limit: Duration, for event: String, until hasHappened: () -> Bool) throws {
    let end = group.now + limit
    while !hasHappened() {
      guard group.now < end else { throw Violation(description: "waited \(limit) for \(event)") }
      try runSecond()
    }
  }

  /// Reads every acknowledged write from every replica, and compares their roots.
  private func verify() throws {
    let views = try group.positions.map { position in
      guard let replica = group.replica(position) else {
        throw Violation(description: "replica \(position + 1) is down")
      }
      return try replica.store.view()
    }
    report[.acknowledged] = acknowledged.count
    for number in acknowledged {
      let (key, value) = FleetPeer.entry(number)
      for (position, view) in views.enumerated() {
        guard let keyspace = view.keyspace(named: .default), try view.get(key, in: keyspace) == value else {
          throw Violation(description: "replica \(position + 1) lacks acknowledged write \(number)")
        }
      }
      report[.verified] += 1
    }
    let roots = try views.map { view in try view.keyspaces.map { try view.position(of: $0) } }
    guard Set(roots).count == 1 else { throw Violation(description: "the replicas have different roots") }
  }
}
