import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// Collects the reports of all members, and compares them with this replica's versions.
///
/// A member that does not answer within two election timeouts, or has just started, is covered if a majority of the
/// voters has copies of its reports. The list then stays complete. A voter does not count for that if it has just
/// started too, or has joined or lost its copies since the missing member stopped. Without such a majority, the list is
/// incomplete until the member is back, or until it is removed and the others take over its reports.
final class RolloutSurvey: Sendable {
  /// The result of one survey.
  struct Findings: Sendable {
    /// By ascending node.
    let answers: [MemberReports]
    let orders: OrderBook
    /// When the survey began, by the store's clock.
    let start: Duration
  }

  /// One keyspace of an overview.
  struct Fleet: Sendable {
    let keyspace: KeyspaceName
    var status: RolloutStatus
    let verdict: FleetVerdict
  }

  static let collectPath: String = "/streamdiff.v1.Rollout/Collect"
  /// Surveys in flight; further ones wait. Each holds a copy of the group's reports, and a connection to each member.
  private static let maximumSurveys: Int = 4

  let replica: Replica
  let store: ReportStore
  private let reads: ReadGate
  let pool: ReadPool
  let dialer: Dialer
  /// Covers a new connection and a call. A distant group has a long election timeout, and gets more time.
  let memberTimeout: Duration
  /// Clients could not report before the replica opened.
  private let opened: ContinuousClock.Instant = .now
  private let surveys: AsyncCondition<Int> = AsyncCondition(0)

  init(
    replica: Replica, store: ReportStore, reads: ReadGate, pool: ReadPool, dialer: Dialer, election: Duration
  ) {
    memberTimeout = min(.seconds(12), max(.seconds(4), election * 2))
    self.replica = replica
    self.store = store
    self.reads = reads
    self.pool = pool
    self.dialer = dialer
  }

  /// - Parameter keyspace: `nil` for all.
  func ownAnswer(about keyspace: KeyspaceName?, _ scope: MemberReports.Scope) -> MemberReports {
    let own: GroupMember? = replica.members?[replica.raft.id]
    var member: RolloutStatus.Member = .init(node: own?.node.rawValue ?? 0, address: own?.address ?? "")
    member.isStarting = opened.duration(to: .now) < RolloutLimits.silence
    return store.withLedger { $0.answer(as: member, about: keyspace, scope, now: $1) }
  }

  /// Needs no quorum. Without one, the status says that its versions may be stale.
  func status(of keyspace: KeyspaceName, _ query: RolloutQuery) async throws -> RolloutStatus {
    if let refusal = replica.health.readRefusal { throw refusal }
    let start = ContinuousClock.now
    if let known = query.afterRevision {
      try await store.revisions.wait(
        in: keyspace, after: known, timeout: min(query.holdTime, RolloutPace.longestHold))
    }
    let heldTime = start.duration(to: .now)
    // Read before the reports, so that the next query misses no change.
    let revision = store.revisions.current(in: keyspace)
    var status = try await withFindings(about: keyspace) {
      try await confirmedStatus(of: keyspace, from: $0, query)
    }
    status.revision = revision
    status.heldTime = heldTime
    return status
  }

  func confirmedStatus(of keyspace: KeyspaceName, from findings: Findings, _ query: RolloutQuery) async throws
    -> RolloutStatus
  {
    // After the reports, so that no machine runs a version that this replica does not know yet.
    let isConfirmed: Bool = await confirm(keyspace)
    guard var status = try await status(of: keyspace, from: findings, query) else {
      throw GRPCStatus(isConfirmed ? .notFound : .unavailable, missing: keyspace)
    }
    status.hasStaleVersions = !isConfirmed
    return status
  }

  /// Each keyspace that has reports or a rollout, has lost `stable`, or is a mirror's target, by this replica's own state.
  /// - Parameter asksMembers: `false` if there are no reports, which spares the calls between the members.
  func overview(asksMembers: Bool) async throws -> [Fleet] {
    guard asksMembers else {
      return try await overview(from: Findings(answers: [], orders: OrderBook(), start: store.now))
    }
    return try await withFindings(about: nil, overview)
  }

  private func overview(from findings: Findings) async throws -> [Fleet] {
    let lags = MirrorStatus.lags(in: replica)
    var keyspaces = Set(findings.answers.flatMap { Array($0.reports.keys) + $0.copies.keys }).union(lags.keys)
    let (withRollouts, withoutStable) = try await pool.run { [replica] in
      let view = try replica.view()
      let names = replica.store.versionedNames
      return (
        names.filter { (try? view.rollouts(of: $0).isEmpty) == false },
        Set(names.filter { (try? view.lacksStable($0)) == true })
      )
    }
    keyspaces.formUnion(withRollouts)
    keyspaces.formUnion(withoutStable)
    var overview: [Fleet] = []
    for keyspace in keyspaces.sorted() {
      guard let status = try await status(of: keyspace, from: findings, RolloutQuery()) else { continue }
      let verdict = FleetVerdict(
        status, lacksStable: withoutStable.contains(keyspace), mirrorLag: lags[keyspace])
      overview.append(Fleet(keyspace: keyspace, status: status, verdict: verdict))
    }
    return overview
  }

  /// The ways out of the channels that have machines or a rollout, by this replica's own state.
  func waysOut(in keyspace: KeyspaceName, by status: RolloutStatus) async throws -> [String: [WayOut]] {
    guard status.counts.total > status.counts[.current] || !status.batches.isEmpty else { return [:] }
    return try await pool.run { [replica] in
      let view = try replica.view()
      var log = view.isVersioned(keyspace) ? try VersionHistory(of: keyspace, in: view).log() : VersionLog()
      log.ledger = try view.ledger(of: keyspace)
      let tags = Set(log.versions.flatMap(\.tags))
      var moves: [String: [VersionLog.Move]] = [:]
      for name in tags.intersection(status.groups.map(\.position.channel)) {
        guard let tag = VersionTag(name) else { continue }
        moves[name] = try view.moves(of: tag, in: keyspace).reversed().map(VersionLog.Move.init)
      }
      let overview = ChannelOverview(log, moves: moves, status, only: nil)
      return Dictionary(uniqueKeysWithValues: overview.channels.map { ($0.name, overview.waysOut(of: $0)) })
        .filter { !$0.value.isEmpty }
    }
  }

  /// Whether this member holds a report, or some keyspace has versions.
  func mayHaveRollouts() async throws -> Bool {
    guard store.withLedger({ ledger, _ in ledger.isEmpty }) else { return true }
    return try await pool.run { [replica] in
      let view: StateView = try replica.view()
      return view.stored.keyspaces.contains { view.isVersioned($0.name) }
    }
  }

  /// - Returns: `nil` if there is no such keyspace.
  private func status(of keyspace: KeyspaceName, from findings: Findings, _ query: RolloutQuery) async throws
    -> RolloutStatus?
  {
    guard replica.store.keyspace(named: keyspace) != nil else { return nil }
    return try await pool.run { [replica] in
      let view: StateView = try replica.view()
      let history = view.isVersioned(keyspace) ? try VersionHistory(of: keyspace, in: view) : nil
      let versions = history?.log().versions ?? []
      let reports = findings.answers.reports(in: keyspace).map { query.showsOutput ? $0 : $0.withoutOutput }
      var status: RolloutStatus = RolloutStatus(
        reports, versions: versions, query, rollouts: history?.rollouts ?? [],
        awaitsRetry: { findings.orders.awaitsRetry($0, in: keyspace, now: findings.start) })
      try status.measureStandstills(versions: versions, now: UnixTime.milliseconds / 1000) { channel in
        try view.moves(of: channel, in: keyspace).reversed().map(VersionLog.Move.init)
      }
      if let history, let newest = versions.first,
        !history.rollouts.contains(where: { $0.content.version == newest.number }),
        ChannelHints.lacksChannel(
          newest, hasMovedTag: history.hasMovedTag, pulled: Set(reports.lazy.map(\.report.channel)))
      {
        status.versionWithoutChannel = newest.number
      }
      status.members = findings.answers.map { answer in
        var member: RolloutStatus.Member = answer.member
        member.reports = answer.reports[keyspace]?.count ?? 0
        member.isRefusing = answer.refusals.concerns(keyspace)
        return member
      }
      return status
    }
  }

  /// Whether this replica has caught up with the leader in time. The attempt cannot be cancelled, so it has its own task.
  private func confirm(_ keyspace: KeyspaceName) async -> Bool {
    let outcome: AsyncCondition<Bool?> = AsyncCondition(nil)
    Task { [reads] in
      let isConfirmed: Bool? = try? await reads.confirm(ReadCall(.scan, of: keyspace, Metadata()))
      outcome.update { $0 = isConfirmed ?? false }
    }
    let isConfirmed: Bool? = try? await withDeadline(.now + memberTimeout / 2) {
      try await outcome.waitUnlessCancelled { $0 }
    }
    return isConfirmed ?? false
  }

  func withFindings<Value>(about keyspace: KeyspaceName?, _ body: (Findings) async throws -> Value)
    async throws -> Value
  {
    try await surveys.waitUnlessCancelled { running -> Void? in
      guard running < Self.maximumSurveys else { return nil }
      running += 1
      return ()
    }
    defer { surveys.update { $0 -= 1 } }
    let group: GroupMembers? = replica.members
    var scope: MemberReports.Scope = store.withLedger { ledger, _ in ledger.scope }
    var missing: [MemberReports] = []
    while true {
      let start: Duration = store.now
      var answers = missing + (await ask(group, except: missing, about: keyspace, scope))
      try Task.checkCancellation()
      let answered = scope.sources.filter(answers.compactMap(\.source).contains)
      guard answered == scope.sources else {
        // The members have left out their copies from a process that has not answered.
        scope.sources = answered
        missing = answers.filter { $0.member.error != nil }
        continue
      }
      answers.sort { $0.member.node < $1.member.node }
      if let group { answers.markCovered(in: group) }
      return try await body(store.findings(of: answers, start: start))
    }
  }

  private func ask(
    _ group: GroupMembers?, except missing: [MemberReports], about keyspace: KeyspaceName?,
    _ scope: MemberReports.Scope
  ) async -> [MemberReports] {
    let skipped: [NodeID] = [replica.raft.id] + missing.map { NodeID($0.member.node) }
    let request = CollectRequest(keyspace: keyspace?.description, scope)
    return await withTaskGroup(of: MemberReports.self) { tasks in
      if let group {
        for member in group.members where !skipped.contains(member.node) {
          tasks.addTask { await self.ask(member, of: group.group, request) }
        }
      }
      return await tasks.reduce(into: [ownAnswer(about: keyspace, scope)]) { $0.append($1) }
    }
  }

  private func ask(_ member: GroupMember, of group: GroupID, _ request: CollectRequest) async -> MemberReports
  {
    let empty = MemberReports(.init(node: member.node.rawValue, address: member.address))
    var failed: MemberReports = empty
    do {
      let answer: MemberReports? = try await withDeadline(.now + memberTimeout) {
        try await self.collect(into: empty, of: group, request)
      }
      if let answer { return answer }
      failed.member.error = "timed out after \(TimeSpan(memberTimeout))"
    } catch {
      failed.member.error = MachineReport.fit(
        ClientFailure(error).detail.utf8, into: RolloutLimits.messageBytes)
    }
    return failed
  }

  private func collect(into empty: MemberReports, of group: GroupID, _ request: CollectRequest) async throws
    -> MemberReports
  {
    let peer: RPCClient = try await dialer.connect(toMemberAt: empty.member.address, of: group)
    defer { withExtendedLifetime(peer) {} }
    let stream: ClientStream = try await peer.open(Self.collectPath)
    // If the call has already ended, `next` throws the reason.
    try? await stream.sendLast(request.encode())
    var answer: MemberReports = empty
    while let bytes = try await stream.next() { try answer.add(try CollectResponse(decoding: bytes)) }
    return answer
  }
}

extension Dialer {
  /// Connects for calls that only a member of `group` accepts.
  func connect(toMemberAt address: String, of group: GroupID) async throws -> RPCClient {
    guard let address = ServerAddress(address), address.port > 0 else {
      throw ClientFailure(.unreachable, "its address is unknown")
    }
    let peer = try await connect(to: address, redials: true)
    peer.attach(Metadata(fields: [HeaderField(Redirect.groupField, "\(group)")]))
    return peer
  }
}
