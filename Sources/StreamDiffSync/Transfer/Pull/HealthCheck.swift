import StreamDiffCore
import StreamDiffTransport

/// The command that tells whether the service on a tree works.
package struct HealthCheck: Sendable {
  /// The time for `--exec` and the first successful check together.
  let startTimeout: Duration
  private let command: @Sendable (DeployedTree) async throws -> Void

  /// - Parameter command: limits its own time. It throws a `ServiceHealth.CheckFailure` to pass on its output.
  package init(startTimeout: Duration, command: @escaping @Sendable (DeployedTree) async throws -> Void) {
    self.startTimeout = startTimeout
    self.command = command
  }

  /// - Returns: why the check has failed.
  /// - Throws: only if the task is cancelled.
  func failure(on tree: DeployedTree) async throws -> ServiceHealth.CheckFailure? {
    do { try await command(tree) } catch {
      try Task.checkCancellation()
      return error as? ServiceHealth.CheckFailure ?? .init(ClientFailure(error).detail)
    }
    return nil
  }

  /// Runs `activate`, and then the check until it succeeds. A dropped candidate gets no more time.
  func start(
    _ tree: DeployedTree, by activate: (@Sendable (DeployedTree) async throws -> Void)?,
    for driver: PullDriver
  ) async throws {
    let end = ContinuousClock.now + startTimeout
    do { try await activate?(tree) } catch {
      throw ClientFailure(.failed, "--exec failed (\(ClientFailure(error).detail))")
    }
    while true {
      let began = driver.now
      guard let failure = try await failure(on: tree) else { return }
      driver.update { $0.startCheckFailed(failure, began: began, now: driver.now) }
      guard !driver.machine.runsDroppedCandidate else {
        throw ClientFailure(.failed, "it was not healthy yet when its rollout ended (\(failure.reason))")
      }
      guard .now < end else {
        throw ClientFailure(
          .failed, "it did not become healthy within \(TimeSpan(startTimeout)) (\(failure.reason))")
      }
      try await Task.sleep(for: ServiceHealth.startInterval)
    }
  }
}
