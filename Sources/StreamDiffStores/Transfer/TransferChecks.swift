import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// What a command does with a store, and which of its checks the user has overridden.
package enum StoreUse: Sendable {
  case push(allowsStale: Bool)
  case pull(allowsEviction: Bool)
  case verify
}

/// Keeps a transfer from trusting a stale Redis replica, or a Redis that evicts. etcd needs no such checks: its reads are
/// linearizable, and it refuses writes when it is full.
///
/// The checks use the command INFO. Without the right to run it, the transfer warns and skips them.
final class TransferChecks: Sendable {
  private struct State {
    /// Taken before the current read.
    var baseline: RedisHealth?
    /// `--follow` repeats the checks in each round, but not the warnings.
    var warnings: Set<String> = []
    /// The size of the skew, and so the text of its warning, varies.
    var hasReportedSkew = false
  }

  private let session: RedisSession
  private let scope: StoreScope
  private let use: StoreUse
  private let warn: @Sendable (String) -> Void
  private let state = Mutex(State())

  init(_ store: RedisStore, use: StoreUse, warn: @escaping @Sendable (String) -> Void) {
    session = store.session
    scope = store.scope
    self.use = use
    self.warn = warn
  }

  func beforeReading() async throws {
    let health = try await inspect()
    state.withLock { $0.baseline = health }
    try checkReplicas(health)
    try await checkClock()
    guard case .push = use else { return }
    for server in health.servers {
      if server.info == nil {
        warnOnce(
          "cannot check whether \(server.address) \(server.isReplica ? "is a current replica" : "evicts keys"): "
            + "allow this user +info")
      } else if server.evictsKeys(in: scope), server.evictedKeys ?? 0 > 0 {
        warnOnce("\(server.address) has evicted keys before, and a push treats them as deleted")
      }
    }
  }

  func afterReading() async throws {
    let health = try await inspect()
    try checkReplicas(health)
    guard case .push(let allowsStale) = use,
      let (server, keys) = evictions(health).first(where: { $0.server.evictsKeys(in: scope) })
    else { return }
    let problem = "\(server.address) evicted \(keys) keys while it was being read"
    guard allowsStale else {
      throw ClientFailure(
        .failed, "\(problem); nothing has been changed. Raise its maxmemory, or pass --allow-stale")
    }
    warnOnce(problem)
  }

  func beforeWriting() async throws -> SpaceBudget? {
    let health = try await inspect()
    for server in health.servers {
      if server.info == nil {
        warnOnce("cannot check whether \(server.address) evicts keys: allow this user +info")
      }
      if server.isReplica {
        warnOnce("\(server.address) is a replica; give the address of its primary for writes that last")
      }
    }
    return allowsEviction ? nil : health.budget
  }

  /// Redis evicts before it runs a command, so INFO also shows the effect of the last write.
  /// - Parameter isComplete: whether the pull has written everything.
  func afterWriting(isComplete: Bool) async throws {
    let health = try await inspect()
    if state.withLock({ $0.baseline }).map(health.hasFailedOver) == true {
      throw ClientFailure(
        .failed,
        "\(session.address) failed over during the pull, and may have lost writes; run the command again"
      )
    }
    guard isComplete || !allowsEviction, let (server, keys) = evictions(health).first else { return }
    throw ClientFailure(
      .failed,
      "\(server.address) evicted \(keys) keys during the pull, so pulled keys and others may be missing"
        + (isComplete ? "" : "; the pull has stopped") + ". Raise its maxmemory, and run the command again")
  }

  func adviseTTL() { warnOnce(UnsupportedReason.ttlAdvice) }

  /// Names the likely mistakes when a source has no key in scope. An empty destination is normal.
  func explainEmptiness() async {
    if case .pull = use { return }
    let address = session.address
    let problem = "\(address) has no keys" + (scope.prefix.isEmpty ? "" : " under \(printable(scope.prefix))")
    if scope.prefix.contains(UInt8(ascii: "*")) {
      warnOnce("\(problem): --prefix is literal text, not a pattern; omit the *")
    }
    // A failure costs only the hint. A cluster has no other databases, so one primary is enough.
    guard let primary = try? await session.router.map().primaries.first,
      let others = try? await session.router.connection(to: primary).databases(besides: address.database),
      !others.isEmpty
    else { return }
    warnOnce(
      "\(problem), but other databases have keys (\(others.joined(separator: ", "))); "
        + "to read database N, write redis://HOST:PORT/N")
  }

  private func checkClock() async throws {
    guard scope.carriesDeadlines,
      let problem = try await session.router.clock().skewProblem(of: session.address),
      !state.withLock({ exchange(&$0.hasReportedSkew, with: true) })
    else { return }
    warn(problem)
  }

  private func inspect() async throws -> RedisHealth {
    let health = try await RedisHealth(session.router)
    session.replyBytes.store(health.replyBytes, ordering: .relaxed)
    return health
  }

  private var allowsEviction: Bool { if case .pull(let allows) = use { allows } else { false } }

  private func evictions(_ health: RedisHealth) -> [(server: RedisHealth.Server, keys: Int)] {
    state.withLock { $0.baseline }.map(health.evictions) ?? []
  }

  private func checkReplicas(_ health: RedisHealth) throws {
    for server in health.servers {
      guard let staleness = server.staleness else { continue }
      let problem = "\(server.address) is a replica that may have old data: \(staleness)"
      if case .push(allowsStale: false) = use {
        throw ClientFailure(
          .refused, "\(problem); nothing has been changed. Push from the primary, or pass --allow-stale")
      }
      warnOnce(problem)
    }
  }

  private func warnOnce(_ text: String) {
    if state.withLock({ $0.warnings.insert(text).inserted }) { warn(text) }
  }
}
