/// What the health checks have found since the service started on one tree.
package struct ServiceHealth: Sendable {
  /// A check that is due.
  package struct Probe: Hashable, Sendable {
    package let tree: DeploymentMachine.Tree
    package let time: Duration
  }

  /// The pause between two checks, and between two of a service that is still starting.
  package static let interval: Duration = .seconds(2)
  package static let startInterval: Duration = .milliseconds(500)
  package static let timeout: Duration = .seconds(10)
  /// A single failure may be a hiccup of the check itself.
  private static let failureLimit: Int = 2

  let tree: String
  private let start: Duration
  private var lastCheck: Duration?
  /// When the last successful check was due.
  private var lastSuccess: Duration?
  /// The checks that have failed in a row, and the first of them.
  private var failures: (count: Int, time: Duration, reason: String)?

  /// - Parameter hasPassed: whether a check has just succeeded.
  init(of tree: String, hasPassed: Bool, now: Duration) {
    self.tree = tree
    start = now
    lastCheck = hasPassed ? now : nil
    lastSuccess = lastCheck
  }

  /// `nil` until the checks have a result.
  var isHealthy: Bool? { failure == nil ? lastSuccess.map { _ in true } : false }

  /// Why the service counts as unhealthy.
  var failure: String? {
    guard let failures, failures.count >= Self.failureLimit else { return nil }
    let uptime = readable(seconds: (failures.time - start).seconds.rounded())
    return "its health check failed after \(uptime) (\(failures.reason))"
  }

  /// A bake ends with a successful check, so that a crash just before its end counts.
  func hasBaked(for bake: Duration) -> Bool {
    guard failures == nil, let lastSuccess else { return false }
    return lastSuccess >= start + bake
  }

  /// - Parameter repeats: `false` without a command. Only the end of the bake is then due.
  func nextCheck(bake: Duration, repeats: Bool) -> Duration? {
    guard let lastCheck else { return start }
    let isBaking = failures == nil && !hasBaked(for: bake)
    let times = [repeats ? lastCheck + Self.interval : nil, isBaking ? start + bake : nil]
    return times.compactMap(\.self).min()
  }

  mutating func note(_ probe: Probe, failure reason: String?, now: Duration) {
    guard probe.tree.name == tree, probe.time >= start else { return }
    lastCheck = now
    guard let reason else {
      failures = nil
      lastSuccess = probe.time
      return
    }
    failures = failures ?? (0, now, reason)
    failures?.count += 1
  }
}
