import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffDeploy

/// The east has lost its quorum while one of three machines ran its candidate v2. The west knows only v1, and gives its own
/// candidate the number 2 again.
@Suite("A release in batches while machines hold") final class HeldMachineTests {
  private static let east = GroupID(high: 1, low: 1)
  private static let west = GroupID(high: 1, low: 2)

  private let policy = BatchPolicy(size: .machines(1), bake: .seconds(4), timeout: .seconds(90))
  private var group: BatchGroup
  private var groupID: GroupID = east
  private var hosts: [BatchHost] = (0..<3).map { BatchHost("web-\($0)", process: UInt64($0 + 1)) }
  private var environment = ServiceEnvironment()
  private var planner: (id: LogIndex, planner: BatchPlanner)?
  private var now: Duration = .zero
  /// The hosts in the order of their switches since the failover, and the roots that they switched to.
  private var switches: [(host: Int, root: Digest?)] = []
  /// The host that runs the lost candidate, and that candidate.
  private var held: Int = 0
  private var lost: Digest?

  init() throws {
    group = try BatchGroup()
    try run(for: 6)
    var survivor = group
    survivor.state = try group.state.copy()
    try group.release(group.push(), policy)
    try run { self.hosts.contains { $0.running == 2 && $0.serviceStart != nil } }
    held = try #require(hosts.firstIndex { $0.running == 2 })
    lost = root(of: held)
    (group, groupID, planner, switches) = (survivor, Self.west, nil, [])
    try run(for: 20)
  }

  private func root(of host: Int) -> Digest? { hosts[host].site.current?.offer.content.root }
  private var isHolding: Bool { hosts[held].report().failure?.stage == .held }

  private var position: HistoryTrail.Position {
    let index = LogIndex(UInt64(now.seconds) + 1000)
    var lineage = Lineage(ancestors: groupID == Self.west ? [Self.east.low] : [])
    if group.named.version > 1 { lineage.naming = Lineage.Naming(index: index, epoch: nil) }
    lineage.candidate = group.rollout.map { Lineage.Naming(index: $0.id, epoch: nil) }
    return HistoryTrail.Position(HistoryID(group: groupID), index: index, lineage: lineage)
  }

  private func tick() throws {
    now += .seconds(1)
    var server = BatchHost.Server(
      view: group.view, retained: group.versions.map(\.number.rawValue), moves: [])
    server.position = position
    for index in hosts.indices {
      var host = hosts[index]
      if host.view != server.view { host.observe(server.view) }
      host.checkHealth(in: environment, hasServer: true, now: now)
      for _ in 0..<4 {
        let before = host.site.current?.offer.content.root
        guard host.step(server, &environment, now: now) else { break }
        let after = host.site.current?.offer.content.root
        if after != before { switches.append((index, after)) }
      }
      hosts[index] = host
    }
    guard let rollout = group.rollout, rollout.isRunning else { return }
    if planner?.id != rollout.id { planner = (rollout.id, BatchPlanner(for: rollout, now: now)) }
    let reports = hosts.indices.map { HeldReport(hosts[$0].report(), from: .anonymous, age: .zero) }
    var status = group.status(of: reports)
    status.members = [.init(node: 2, address: "")]
    let time = now
    if let step = planner?.planner.step(rollout, by: status, now: time) { try group.take(step) }
  }

  private func run(for seconds: Int) throws { for _ in 0..<seconds { try tick() } }

  private func run(until isReached: () -> Bool) throws {
    for _ in 0..<600 where !isReached() { try tick() }
    try #require(isReached())
  }

  private func finish() throws {
    try run { self.group.rollout?.isInProgress != true }
    try run(for: 20)
  }

  /// Starts a rollout of new content, and returns its root.
  private func release(_ content: UInt8 = 7) throws -> Digest? {
    try group.state.push([[2]: [content]])
    // This reads the state again.
    try group.apply(.keep(5))
    let version = try #require(group.versions.last)
    try group.release(version.number.rawValue, policy)
    return version.root
  }

  private func requireHold() throws {
    try #require(root(of: held) == lost && hosts[held].serviceStart != nil && isHolding)
    try #require(!switches.contains { $0.host == held && $0.root == group.named.root })
  }

  @Test("a candidate reaches the held machine first, and the others in turns")
  func success() throws {
    try requireHold()
    let hotfix = try release()
    try finish()
    #expect(group.named.root == hotfix && !isHolding)
    #expect(switches.map(\.root) == [hotfix, hotfix, hotfix] && switches.first?.host == held)
    #expect(hosts[held].site.record.failures.heldContent == nil)
    #expect(hosts[held].site.record.preserved.count == 1)
  }

  @Test("a machine on which the candidate fails returns to what it ran, and holds again")
  func ownFailure() throws {
    let hotfix = try release()
    hosts[held].service.isSick = true
    try run { self.switches.count == 2 }
    hosts[held].service.isSick = false
    try finish()
    #expect(switches.map(\.root) == [hotfix, lost] && group.rollout?.isDropped == true)
    try requireHold()
  }

  @Test("a dropped candidate takes a held machine back, and the next one arrives", arguments: [false, true])
  func drop(restarts: Bool) throws {
    let hotfix = try release()
    try run { self.switches.count == 2 }
    if restarts { hosts[held].restart(now: now) }
    try group.rollBack(to: nil, policy)
    try finish()
    #expect(switches.filter { $0.host == held }.map(\.root) == [hotfix, lost])
    try requireHold()

    let next = try release(8)
    try finish()
    #expect(hosts.indices.allSatisfy { root(of: $0) == next } && !isHolding)
  }

  @Test("a candidate from before the restore releases no hold")
  func oldCandidate() {
    let history = HistoryID(group: Self.east, epoch: EpochID(high: 1, low: 5))
    var site = SiteState()
    site.current = SiteTree("tree", SourceOffer(.init(version: 3, root: lost)))
    site.record.trail = HistoryTrail(HistoryTrail.Position(history, index: LogIndex(100)))
    for (epoch, isTaken) in [(UInt64(5), false), (6, true)] {
      var lineage = Lineage(epochs: [5, 6])
      lineage.candidate = Lineage.Naming(index: LogIndex(50), epoch: epoch)
      let copy = HistoryID(group: Self.east, epoch: EpochID(high: 1, low: 6))
      var machine = DeploymentMachine(hosts[0].machine.settings)
      machine.begin(at: site, now: now)
      machine.offered(SourceOffer(group.named))
      machine.offeredTarget(tagState: nil, isRenumbered: false, isCandidate: true)
      let position = HistoryTrail.Position(copy, index: LogIndex(60), lineage: lineage)
      machine.step(.resolved(hasTarget: true, .server(position, continues: false), freeBytes: 0), now: now)
      #expect((machine.action == .build(forbidsLoss: false)) == isTaken)
      #expect(machine.site.record.trail == site.record.trail && machine.target.isRenumbered)
    }
  }
}
