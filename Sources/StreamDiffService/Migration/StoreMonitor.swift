import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores

/// Runs on every member, and tells its `ZoneMonitor` which stores it can reach, so that a leader which is cut off from
/// a store can hand over.
struct StoreMonitor: Sendable {
  private static let period = Duration.milliseconds(500)
  private static let probeTimeout = Duration.seconds(2)

  let host: MigrationHost
  /// `nil` on a single server.
  let zones: ZoneMonitor?

  /// Returns once the host is cancelled.
  func run() async {
    while host.environment.routes.withLock({ $0 != nil }) {
      if host.isLeading { await host.environment.forgetUnusedClusters() }
      if let zones { zones.report(await reach(isAsked: zones.leaderMissesStore)) }
      try? await Task.sleep(for: Self.period)
    }
  }

  private func reach(isAsked: Bool) async -> StoreReach {
    let running = host.environment.replica.store.controls.migrations.filter(\.record.usesStore)
    // A suspended copier does not use the store, and so reports no problem with it.
    let hasProblem = running.contains { name, record in
      host.coordinator(of: name).map { $0.progress.problem != nil || record.suspension != nil } ?? false
    }
    guard hasProblem || isAsked else { return StoreReach() }
    let reached = await withTaskGroup(of: UInt64?.self) { group in
      for (_, record) in running { group.addTask { await reaches(record.plan) ? record.id.low : nil } }
      return await group.reduce(into: Set<UInt64>()) { if let id = $1 { $0.insert(id) } }
    }
    let missed = Set(running.map(\.record.id.low)).subtracting(reached)
    return StoreReach(reached: reached, missed: host.isLeading ? missed : [])
  }

  private func reaches(_ plan: MigrationPlan) async -> Bool {
    let environment = host.environment
    do {
      try await StoreAddress(plan.store).probe(
        scope: StoreScope(prefix: plan.prefix),
        credentials: environment.pool.run { try environment.credentials() },
        timeout: Self.probeTimeout, cluster: environment.clusterMemory(of: plan.store))
      return true
    } catch {
      return false
    }
  }
}
