import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// Carries out `rollout forget` and `rollout retry`. Both need the reports of every member, or a majority's copies of them.
struct RolloutCommands: Sendable {
  static let forgetPath: String = "/streamdiff.v1.Rollout/Forget"

  let survey: RolloutSurvey

  private var store: ReportStore { survey.store }

  func forget(_ request: ForgetRequest, for caller: Caller) async throws -> ReportSelection.Outcome {
    let keyspace = try KeyValueService.keyspace(request.keyspace)
    let selection = request.selection
    guard !request.isLocal else {
      let own = store.withLedger { $0.ownReports(in: keyspace, now: $1)[keyspace] ?? [] }
      store.update { $0.forgetOwn(selection, in: keyspace, id: .random(in: 1 ... .max), now: $1) }
      await store.save([.orders, .reports])
      return selection.outcome(among: own)
    }
    let findings = try await survey.withFindings(about: keyspace) { $0 }
    try Self.requireAllReports(in: findings, or: "nothing was forgotten")
    for answer in findings.answers where answer.reports[keyspace]?.contains(where: selection.contains) == true
    {
      try await forward(request, to: answer.member, for: caller)
    }
    let machines = HeldReport.newest(of: findings.answers.reports(in: keyspace))
    store.update { ledger, now in
      ledger.forgetOwn(selection, in: keyspace, id: .random(in: 1 ... .max), now: now)
      ledger.forget(
        machines.filter(selection.contains), in: keyspace, age: now - findings.start,
        id: .random(in: 1 ... .max), now: now)
    }
    await store.save([.orders, .reports])
    try await requireMajority()
    return selection.outcome(among: machines)
  }

  func retry(_ request: RetryRequest) async throws -> RetrySelection.Outcome {
    let keyspace = try KeyValueService.keyspace(request.keyspace)
    if let refusal = survey.replica.health.readRefusal { throw refusal }
    let status = try await survey.withFindings(about: keyspace) { findings in
      try Self.requireAllReports(in: findings, or: "no machine was asked")
      return try await survey.confirmedStatus(of: keyspace, from: findings, request.selection.query)
    }
    let (machines, outcome) = request.selection.select(from: status)
    let id = request.id == 0 ? .random(in: 1 ... .max) : request.id
    let orders = store.withLedger { ledger, _ in
      machines.compactMap { ledger.orders.nextRetry(for: $0, in: keyspace, id: id) }
    }
    store.update(adding: orders) { $0.add(orders, now: $1) }
    await store.save([.orders])
    try await requireMajority()
    return outcome
  }

  private static func requireAllReports(in findings: RolloutSurvey.Findings, or effect: String) throws {
    for member in findings.answers.map(\.member) where !member.isCovered {
      guard let error = member.error else { continue }
      throw GRPCStatus(
        .unavailable,
        "\(effect), because member \(member.node) (\(member.address)) did not answer: \(error); start or remove that member"
      )
    }
  }

  private func requireMajority() async throws {
    guard try await !store.waitForMajority() else { return }
    throw GRPCStatus(
      .unavailable,
      "this member has lost its majority, so the command takes effect only when the others return")
  }

  /// Makes another member remove its own reports, if it accepts the caller's role.
  private func forward(_ request: ForgetRequest, to member: RolloutStatus.Member, for caller: Caller)
    async throws
  {
    guard let group = survey.replica.members?.group, member.node != survey.replica.raft.id.rawValue else {
      return
    }
    var local = request
    local.isLocal = true
    do {
      let peer = try await survey.dialer.connect(toMemberAt: member.address, of: group)
      defer { withExtendedLifetime(peer) {} }
      _ = try await peer.unary(
        Self.forgetPath, local.encode(), metadata: survey.dialer.tls == nil ? Metadata() : caller.forwarded,
        timeout: survey.memberTimeout)
    } catch {
      let status = GRPCStatus(mapping: error)
      let code: GRPCStatusCode = status.code == .permissionDenied ? .permissionDenied : .unavailable
      throw GRPCStatus(
        code, "member \(member.node) (\(member.address)) still lists the machines: \(status.message)")
    }
  }
}
