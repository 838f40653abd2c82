import StreamDiffCore
import StreamDiffTransport

/// The command that tells whether the service on a tree works.
package struct HealthCheck: Sendable {
  /// The time for `--exec` and the first successful check together.
  private let startTimeout: Duration
  private let command: @Sendable (DeployedTree) async throws -> Void

  /// - Parameter command: limits its own time.
  package init(startTimeout: Duration, command: @escaping @Sendable (DeployedTree) async throws -> Void) {
    self.startTimeout = startTimeout
    self.command = command
  }

  /// - Returns: why the check has failed.
  /// - Throws: only if the task is cancelled.
  func failure(on tree: DeployedTree) async throws -> String? {
    do { try await command(tree) } catch {
      try Task.checkCancellation()
      return ClientFailure(error).detail
    }
    return nil
  }

  /// Runs `activate`, and then the check until it succeeds.
  /// - Parameter isDropped: whether the tree is a dropped candidate, which need not be given more time.
  func start(
    _ tree: DeployedTree, by activate: (@Sendable (DeployedTree) async throws -> Void)?, isDropped: () -> Bool
  ) async throws {
    let end = ContinuousClock.now + startTimeout
    do { try await activate?(tree) } catch {
      throw ClientFailure(.failed, "--exec failed (\(ClientFailure(error).detail))")
    }
    while let reason = try await failure(on: tree) {
      guard !isDropped() else {
        throw ClientFailure(.failed, "it was not healthy yet when its rollout ended (\(reason))")
      }
      guard .now < end else {
        throw ClientFailure(.failed, "it did not become healthy within \(TimeSpan(startTimeout)) (\(reason))")
      }
      try await Task.sleep(for: ServiceHealth.startInterval)
    }
  }
}
