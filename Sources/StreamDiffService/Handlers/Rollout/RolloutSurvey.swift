import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffSync
import StreamDiffTransport
import StreamDiffWire

/// Collects the reports of all members, and compares them with this replica's versions.
final class RolloutSurvey: Sendable {
  /// What one member holds.
  struct Answer: Sendable {
    var member: RolloutStatus.Member
    var reports: [KeyspaceName: [HeldReport]] = [:]
    var refusals: ReportRefusals = ReportRefusals()
  }

  static let collectPath: String = "/streamdiff.v1.Rollout/Collect"
  static let forgetPath: String = "/streamdiff.v1.Rollout/Forget"
  private static let memberTimeout: Duration = .seconds(4)
  private static let confirmationTimeout: Duration = .seconds(2)
  /// Surveys in flight; further ones wait. Each holds a copy of the group's reports, and a connection to each member.
  private static let maximumSurveys: Int = 4

  let replica: Replica
  let store: ReportStore
  private let reads: ReadGate
  private let pool: ReadPool
  private let dialer: Dialer
  /// Clients could not report before the replica opened.
  private let opened: ContinuousClock.Instant = .now
  private let surveys: AsyncCondition<Int> = AsyncCondition(0)

  init(replica: Replica, store: ReportStore, reads: ReadGate, pool: ReadPool, dialer: Dialer) {
    self.replica = replica
    self.store = store
    self.reads = reads
    self.pool = pool
    self.dialer = dialer
  }

  /// - Parameter keyspace: `nil` for all.
  func ownAnswer(about keyspace: KeyspaceName?) -> Answer {
    let own: GroupMember? = replica.members?[replica.raft.id]
    var member: RolloutStatus.Member = .init(node: own?.node.rawValue ?? 0, address: own?.address ?? "")
    member.isStarting = opened.duration(to: .now) < RolloutLimits.silence
    return Answer(
      member: member, reports: store.reports(in: keyspace), refusals: store.refusals(in: keyspace))
  }

  /// Needs no quorum. Without one, the status says that its versions may be stale.
  func status(of keyspace: KeyspaceName, _ query: RolloutQuery) async throws -> RolloutStatus {
    if let refusal = replica.health.readRefusal { throw refusal }
    return try await withAnswers(about: keyspace) { answers in
      // After the reports, so that no machine runs a version that this replica does not know yet.
      let isConfirmed: Bool = await confirm(keyspace)
      guard var status = try await status(of: keyspace, from: answers, query) else {
        throw GRPCStatus(isConfirmed ? .notFound : .unavailable, missing: keyspace)
      }
      status.hasStaleVersions = !isConfirmed
      return status
    }
  }

  /// The status of each keyspace that has reports, by this replica's own state.
  func overview(_ query: RolloutQuery) async throws -> [(keyspace: KeyspaceName, status: RolloutStatus)] {
    try await withAnswers(about: nil) { answers in
      var overview: [(keyspace: KeyspaceName, status: RolloutStatus)] = []
      for keyspace in Set(answers.flatMap(\.reports.keys)).sorted() {
        if let status = try await status(of: keyspace, from: answers, query) {
          overview.append((keyspace, status))
        }
      }
      return overview
    }
  }

  /// Removes nothing unless all members have answered, since a machine would return with the member that still lists it.
  func forget(_ request: ForgetRequest, for caller: Caller) async throws -> ReportSelection.Outcome {
    let keyspace = try KeyValueService.keyspace(request.keyspace)
    let answers =
      request.isLocal ? [ownAnswer(about: keyspace)] : try await withAnswers(about: keyspace) { $0 }
    for member in answers.map(\.member) {
      guard let error = member.error else { continue }
      throw GRPCStatus(
        .unavailable,
        "nothing was forgotten, because node \(member.node) (\(member.address)) did not answer: \(error); start or remove that member"
      )
    }
    var local = request
    local.isLocal = true
    for answer in answers where answer.reports[keyspace]?.contains(where: request.selection.contains) == true
    {
      guard let group = replica.members?.group, !request.isLocal,
        answer.member.node != replica.raft.id.rawValue
      else { continue }
      do {
        let peer = try await connect(to: answer.member, of: group)
        defer { withExtendedLifetime(peer) {} }
        _ = try await peer.unary(
          Self.forgetPath, local.encode(), metadata: dialer.tls == nil ? Metadata() : caller.forwarded,
          timeout: Self.memberTimeout)
      } catch {
        let status = GRPCStatus(mapping: error)
        let (code, reason): (GRPCStatusCode, String) =
          switch status.code {
          case .unimplemented: (.failedPrecondition, "its release cannot forget reports; upgrade it")
          case .permissionDenied: (status.code, status.message)
          default: (.unavailable, status.message)
          }
        throw GRPCStatus(
          code, "node \(answer.member.node) (\(answer.member.address)) still lists the machines: \(reason)")
      }
    }
    await store.forget(request.selection, in: keyspace)
    return request.selection.outcome(among: answers.flatMap { $0.reports[keyspace] ?? [] })
  }

  /// Whether this member holds a report, or some keyspace has versions.
  func mayHaveRollouts() async throws -> Bool {
    guard store.isEmpty else { return true }
    return try await pool.run { [replica] in
      let view: StateView = try replica.view()
      return view.stored.keyspaces.contains { view.isVersioned($0.name) }
    }
  }

  /// - Returns: `nil` if there is no such keyspace.
  private func status(of keyspace: KeyspaceName, from answers: [Answer], _ query: RolloutQuery) async throws
    -> RolloutStatus?
  {
    guard replica.store.keyspace(named: keyspace) != nil else { return nil }
    return try await pool.run { [replica] in
      let view: StateView = try replica.view()
      let versions: [VersionLog.Version] =
        view.isVersioned(keyspace) ? try VersionHistory(of: keyspace, in: view).log().versions : []
      var status: RolloutStatus = RolloutStatus(
        answers.flatMap { $0.reports[keyspace] ?? [] }, versions: versions, query)
      status.members = answers.map { answer in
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
    let isConfirmed: Bool? = try? await withDeadline(.now + Self.confirmationTimeout) {
      try await outcome.waitUnlessCancelled { $0 }
    }
    return isConfirmed ?? false
  }

  private func withAnswers<Value>(about keyspace: KeyspaceName?, _ body: ([Answer]) async throws -> Value)
    async throws -> Value
  {
    try await surveys.waitUnlessCancelled { running -> Void? in
      guard running < Self.maximumSurveys else { return nil }
      running += 1
      return ()
    }
    defer { surveys.update { $0 -= 1 } }
    let answers: [Answer] = await withTaskGroup(of: Answer.self) { tasks in
      if let group = replica.members {
        for member in group.members where member.node != replica.raft.id {
          tasks.addTask { await self.ask(member, of: group.group, about: keyspace) }
        }
      }
      return await tasks.reduce(into: [ownAnswer(about: keyspace)]) { $0.append($1) }
    }
    try Task.checkCancellation()
    return try await body(answers.sorted { $0.member.node < $1.member.node })
  }

  private func ask(_ member: GroupMember, of group: GroupID, about keyspace: KeyspaceName?) async -> Answer {
    let empty: Answer = Answer(member: .init(node: member.node.rawValue, address: member.address))
    var failed: Answer = empty
    do {
      let answer: Answer? = try await withDeadline(.now + Self.memberTimeout) {
        try await self.collect(into: empty, of: group, about: keyspace)
      }
      if let answer { return answer }
      failed.member.error = "timed out after \(TimeSpan(Self.memberTimeout))"
    } catch let error as RPCError where error.status.code == .unimplemented {
      failed.member.error = "its release does not take reports; upgrade it"
    } catch {
      failed.member.error = MachineReport.fit(
        ClientFailure(error).detail.utf8, into: RolloutLimits.messageBytes)
    }
    return failed
  }

  private func connect(to member: RolloutStatus.Member, of group: GroupID) async throws -> RPCClient {
    guard let address = ServerAddress(member.address), address.port > 0 else {
      throw ClientFailure(.unreachable, "its address is unknown")
    }
    let peer = try await dialer.connect(to: address, limits: RPCLimits(), timeout: .seconds(2))
    peer.attach(Metadata(fields: [HeaderField(Redirect.groupField, "\(group)")]))
    return peer
  }

  private func collect(into empty: Answer, of group: GroupID, about keyspace: KeyspaceName?) async throws
    -> Answer
  {
    let peer: RPCClient = try await connect(to: empty.member, of: group)
    defer { withExtendedLifetime(peer) {} }
    let stream: ClientStream = try await peer.open(Self.collectPath)
    // If the call has already ended, `next` throws the reason.
    try? await stream.sendLast(CollectRequest(keyspace: keyspace?.description).encode())
    var answer: Answer = empty
    while let bytes = try await stream.next() {
      let page: CollectResponse = try CollectResponse(decoding: bytes)
      answer.member.isStarting = page.isStarting
      answer.refusals.add(page)
      guard !page.reports.isEmpty else { continue }
      answer.reports[try KeyValueService.keyspace(page.keyspace), default: []] += page.reports
    }
    return answer
  }
}
