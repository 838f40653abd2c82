import NIOCore
package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

extension StreamDiffClient {
  /// Asks this client's servers, and then every other member that they list, for its own status. Needs no quorum.
  /// A client that avoids superseded groups looks for their successor, and describes that.
  /// - Parameter timeout: the time that each server has to answer. Servers are asked in parallel.
  /// - Throws: if no server answers.
  package func groupHealth(timeout: Duration) async throws(ClientFailure) -> GroupHealth {
    var answers: [(address: String, answer: GroupHealth.Answer)] = []
    var failures: [ClientFailure] = []
    var pending = connection.servers.map(\.description)
    var hasSearched = false
    while true {
      for (address, result) in await ask(pending, timeout: timeout) {
        switch result {
        case .success(let status): answers.append((address, .report(status.healthReport)))
        case .failure(let failure):
          let isNamed = failure.unreachedServer != nil
          failures.append(isNamed ? failure : ClientFailure(failure.kind, "\(address): \(failure.detail)"))
          answers.append(
            (address, failure.isDeclined ? .notServing(failure.detail) : .failure(failure.detail)))
        }
      }
      guard let health = GroupHealth(answers, avoiding: supersededGroups(among: answers.map(\.answer))) else {
        let hasFallbacks = connection.addressBook?.fallbacks.isEmpty == false
        if hasFallbacks, !exchange(&hasSearched, with: true), let member = await respondingMember() {
          pending = [member.description]
          continue
        }
        if failures.count == 1 { throw failures[0] }
        let kind = failures.first { $0.kind != .unreachable }?.kind ?? .unreachable
        throw ClientFailure(kind, failures.map(\.detail).joined(separator: "; "))
      }
      // A member that was asked last may know a newer member list.
      pending = health.rows.filter { $0.report == nil }.map(\.member.address).filter { address in
        !answers.contains { $0.address == address }
      }
      if pending.isEmpty, health.isSuperseded, !exchange(&hasSearched, with: true),
        let member = await respondingMember()
      {
        pending = [member.description]
      }
      guard pending.isEmpty else { continue }
      if !hasSearched { await learnAddresses(of: health, timeout: timeout) }
      return health
    }
  }

  /// The survey's own connections teach the address book nothing, so one ordinary call follows if it has met new members.
  private func learnAddresses(of health: GroupHealth, timeout: Duration) async {
    guard let book = connection.addressBook, health.leader != nil, !health.group.isEmpty else { return }
    let known = Set((connection.servers + book.fallbacks).map(\.description))
    guard !known.isSuperset(of: health.rows.map(\.member.address)) else { return }
    _ = try? await withDeadline(.now + timeout) { await self.respondingMember() }
  }

  /// Empty if this client takes any group.
  private func supersededGroups(among answers: [GroupHealth.Answer]) -> Set<String> {
    guard let known = groupMemory?.known else { return [] }
    var groups: Set<String> = []
    for case .report(let report) in answers {
      let isRemembered = GroupID(report.group).flatMap(known.successor) != nil
      if report.isFenced || isRemembered { groups.insert(report.group) }
    }
    return groups
  }

  /// Finds a member as any other call would: at a fallback address, or where a fenced member sends this client.
  private func respondingMember() async -> ServerAddress? {
    let request = StatusRequest(skipRoots: true).encode()
    let response = try? await connection.run(isPatient: false) { rpc in
      try await rpc.unary(Self.path("Group/Status"), request, timeout: Dialer.connectTimeout)
    }
    return response == nil ? nil : connection.server
  }

  /// - Returns: the results in the order of `addresses`.
  private func ask(
    _ addresses: [String], timeout: Duration
  ) async -> [(String, Result<ServerStatus, ClientFailure>)] {
    await withTaskGroup(of: (position: Int, result: Result<ServerStatus, ClientFailure>).self) { group in
      for (position, address) in addresses.enumerated() {
        group.addTask {
          // Swift 6.3's optimizer loses `position` if the tuple is built around the `await` inside a `do` block.
          let result = await self.result(at: address, timeout: timeout)
          return (position, result)
        }
      }
      var results: [(position: Int, result: Result<ServerStatus, ClientFailure>)] = []
      for await each in group { results.append(each) }
      return results.sorted { $0.position < $1.position }.map { (addresses[$0.position], $0.result) }
    }
  }

  private func result(at address: String, timeout: Duration) async -> Result<ServerStatus, ClientFailure> {
    do { return .success(try await status(at: address, timeout: timeout)) } catch {
      return .failure(ClientFailure(error))
    }
  }

  private func status(at address: String, timeout: Duration) async throws -> ServerStatus {
    guard let server = ServerAddress(address) else {
      throw ClientFailure(.failed, "its address is unknown")
    }
    // A survey describes superseded members too.
    var dialer = connection.dialer
    dialer.memory = nil
    let client = try StreamDiffClient(
      [server], dialer: dialer, isPatient: false, readsLocally: false, notify: { _ in })
    let status = try await client.closing { client in
      try await withDeadline(.now + timeout) {
        try await client.checkAccess()
        return try await client.status(roots: false)
      }
    }
    guard let status else {
      var failure = ClientFailure(
        .unreachable, "\(server) did not answer within \(readable(seconds: timeout.seconds))")
      failure.unreachedServer = server
      throw failure
    }
    return status
  }
}

extension ServerStatus {
  fileprivate var healthReport: GroupHealth.Report {
    var report = GroupHealth.Report(node: NodeID(nodeID))
    report.group = group
    report.role = role
    report.leader = NodeID(leader)
    report.term = term
    report.applied = applied
    report.version = version
    report.alarms = alarms
    report.tokenDigest = counters.first { $0.name == "tokens_digest" }?.value
    report.isFenced = counters.contains { $0.name == "fenced" && $0.value == 1 }
    report.generation = counters.first { $0.name == "group_generation" }?.value ?? 0
    report.members = members.map {
      GroupHealth.Member(
        node: NodeID($0.nodeID), address: $0.address, votes: $0.role != "learner",
        isUnreachable: $0.isUnreachable || $0.state == "silent", lag: role == "leader" ? $0.knownLag : nil)
    }
    return report
  }
}
