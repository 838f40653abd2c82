import StreamDiffCore

extension HealthCheck {
  /// Runs `activate`, and then the check until it succeeds. A dropped candidate gets no more time.
  func start(
    _ tree: DeployedTree, by activate: (@Sendable (DeployedTree) async throws -> Void)?,
    for driver: DeploymentDriver
  ) async throws {
    let end = ContinuousClock.now + startTimeout
    do { try await activate?(tree) } catch {
      throw ClientFailure(.failed, "--exec failed (\(ClientFailure(error).detail))")
    }
    while true {
      let began = driver.now
      guard let failure = try await failure(on: tree) else { return }
      driver.update { $0.startCheckFailed(failure, began: began, now: driver.now) }
      guard !driver.machine.rules.runsDroppedCandidate else {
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
