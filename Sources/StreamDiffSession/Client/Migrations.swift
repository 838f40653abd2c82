public import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// Controls the migration of one keyspace from or to etcd or Redis. The leader does the work, so the client may
/// disconnect at any time, and every call can be repeated.
public struct Migration: Sendable {
  private static let pollInterval = Duration.milliseconds(100)
  /// Attempts hold writes, so they are spaced out.
  private static let attemptInterval = Duration.seconds(1)
  /// A dry run and a resume read the whole store.
  private static let startTimeout = Duration.seconds(3600)

  fileprivate let client: StreamDiffClient
  public let keyspace: KeyspaceName

  private var request: MigrationRequest { MigrationRequest(keyspace: keyspace.description) }

  /// Begins the migration, adds to its plan, or resumes it after a suspension. A repeated call can add skipped prefixes,
  /// excluded patterns and `movesDeadlines`, and removes none of them.
  /// - Parameters:
  ///   - dryRun: only checks the plan and compares the two sides.
  ///   - acceptingLoss: lets a resumed migration delete or revert keys of the copy.
  /// - Throws: `.refused` if the destination is not empty or the store is unsuitable.
  @discardableResult
  public func start(_ plan: MigrationPlan, dryRun: Bool = false, acceptingLoss: Bool = false)
    async throws(ClientFailure) -> MigrationStatus
  {
    if let fault = plan.fault { throw ClientFailure(.refused, fault) }
    var request = request
    request.plan = plan
    request.isDryRun = dryRun
    request.acceptsLoss = acceptingLoss
    return try await send(plan.hasOptions ? "StartWithOptions" : "Start", request, timeout: Self.startTimeout)
  }

  /// - Throws: `.failed` if the keyspace has no migration.
  public func status() async throws(ClientFailure) -> MigrationStatus { try await send("Status", request) }

  /// Waits for the gates and makes the destination the owner.
  /// - Parameter onWait: gets each status in which the owner has not changed.
  /// - Throws: after `wait`, `.verification` if the roots differ, and `.refused` if something else is in the way.
  @discardableResult
  public func cutover(
    _ limits: CutoverLimits = CutoverLimits(), wait: Duration = .seconds(600),
    onWait: (MigrationStatus) -> Void = { _ in }
  ) async throws(ClientFailure) -> MigrationStatus {
    var request = request
    request.limits = limits
    return try await changeOwner("Cutover", request, wait: wait, onWait: onWait) {
      $0.owner != $0.plan.origin
    }
  }

  /// Makes the origin the owner again, like `cutover` but without the gates of the shadow phase.
  /// - Parameter acceptingLoss: if an owning store is gone or was wiped, makes the group the owner with the copy that
  ///   it has, whichever side is the origin.
  @discardableResult
  public func rollback(
    _ limits: CutoverLimits = CutoverLimits(), wait: Duration = .seconds(600), acceptingLoss: Bool = false,
    onWait: (MigrationStatus) -> Void = { _ in }
  ) async throws(ClientFailure) -> MigrationStatus {
    var request = request
    request.limits = limits
    request.acceptsLoss = acceptingLoss
    return try await changeOwner("Rollback", request, wait: wait, onWait: onWait) {
      $0.phase == .suspended
        ? $0.owner == .group && (acceptingLoss || $0.plan.origin == .group) : $0.owner == $0.plan.origin
    }
  }

  /// Ends the migration and keeps the present owner. It deletes no user data.
  /// - Throws: unless forced, `.refused` while there are strays, or if the store owns and a call came within `window`.
  @discardableResult
  public func finish(window: Duration = .seconds(60), force: Bool = false) async throws(ClientFailure)
    -> MigrationStatus
  {
    var request = request
    request.limits.window = window
    request.isForced = force
    return try await send("Finish", request)
  }

  private func changeOwner(
    _ method: String, _ request: MigrationRequest, wait: Duration, onWait: (MigrationStatus) -> Void,
    isDone: (MigrationStatus) -> Bool
  ) async throws(ClientFailure) -> MigrationStatus {
    let end = ContinuousClock.now + wait
    var status = try await send(method, request)
    var attempt = (epoch: status.epoch, time: ContinuousClock.now)
    while !isDone(status) {
      onWait(status)
      guard .now < end, status.phase != .suspended, status.phase != .finished else {
        throw Self.failure(status)
      }
      do { try await Task.sleep(for: Self.pollInterval) } catch { throw ClientFailure(error) }
      // A new leader has to learn the limits.
      let isWorthTrying =
        status.gates.allSatisfy(\.isOpen) || status.epoch != attempt.epoch || request.acceptsLoss
      let isAttempt =
        isWorthTrying && (status.lastAbort == nil || .now >= attempt.time + Self.attemptInterval)
      status = try await send(isAttempt ? method : "Status", request)
      if isAttempt { attempt = (status.epoch, .now) }
    }
    return status
  }

  private static func failure(_ status: MigrationStatus) -> ClientFailure {
    let closed = status.gates.filter { !$0.isOpen }.map { "\($0.name) is \($0.value) (must be \($0.limit))" }
    let reason =
      status.problem ?? (closed.isEmpty ? status.lastAbort ?? "try again" : closed.joined(separator: "; "))
    // Roots do not show deadlines, and they show keys that are due.
    let differ =
      status.plan.movesDeadlines
      ? status.groupRoot != nil && status.gates.contains { $0.name == MigrationGate.roots && !$0.isOpen }
      : status.groupRoot != status.storeRoot
    return ClientFailure(
      differ ? .verification : .refused,
      "the \(status.owner) still owns the data: \(reason)")
  }

  private func send(_ method: String, _ request: MigrationRequest, timeout: Duration = .seconds(60))
    async throws(ClientFailure) -> MigrationStatus
  {
    if let fault = request.limits.fault { throw ClientFailure(.refused, fault) }
    do {
      let bytes = try await client.connection.run(classify: {
        ($0 as? RPCError)?.forbidsRetry == true ? nil : ServerFailure($0)
      }) { rpc in
        try await rpc.unary(StreamDiffClient.path("Migration/\(method)"), request.encode(), timeout: timeout)
      }
      return try MigrationStatus(decoding: bytes)
    } catch {
      throw ClientFailure(error)
    }
  }
}

extension StreamDiffClient {
  public func migration(of keyspace: KeyspaceName = .default) -> Migration {
    Migration(client: self, keyspace: keyspace)
  }
}
