/// The command that tells whether the service on a tree works.
///
/// After `--exec`, a machine repeats it until it succeeds or `--exec-timeout` has passed, which begins again at each
/// start of `deploy`. Only its standard error goes to the log.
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
}
