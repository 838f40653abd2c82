import StreamDiffCore

/// What the health checks have found since the service started on one tree.
package struct ServiceHealth: Sendable {
  /// A check that is due.
  package struct Probe: Hashable, Sendable {
    package let tree: SiteTree
    package let time: Duration
  }

  package struct CheckFailure: Error, Hashable, Sendable {
    /// Such as "exit code 7".
    package let reason: String
    /// The last line of the check's standard error.
    package let output: String

    package init(_ reason: String, output: String = "") {
      self.reason = reason
      self.output = MachineReport.fit(output.utf8, into: RolloutLimits.checkOutputBytes)
    }
  }

  package static let interval: Duration = RolloutLimits.checkInterval
  /// The pause between two checks of a service that is still starting.
  package static let startInterval: Duration = .milliseconds(500)
  package static let timeout: Duration = .seconds(10)

  let tree: String
  private let start: Duration
  /// Until then, a service that has not passed a check yet may still be starting, as after a reboot.
  private let startDeadline: Duration
  private var lastCheck: Duration?
  /// When the present series of successful checks began.
  private var healthySince: Duration?
  /// The longest such series; `nil` until a check has succeeded.
  private var longestHealth: Duration?
  /// The checks that have failed in a row, and the first of them.
  private var failures: (count: Int, time: Duration, reason: String)?

  /// - Parameter hasPassed: whether a check has just succeeded.
  init(of tree: String, hasPassed: Bool, startTimeout: Duration, now: Duration) {
    self.tree = tree
    start = now
    startDeadline = now + startTimeout
    guard hasPassed else { return }
    lastCheck = now
    healthySince = now
    longestHealth = .zero
  }

  /// `nil` until the checks have a result.
  var isHealthy: Bool? { failure == nil ? longestHealth.map { _ in true } : false }

  /// Unlike `failure`, this does not excuse a service that may still be starting.
  var isFailing: Bool { failures?.count ?? 0 >= RolloutLimits.checkFailures }

  /// Why the service counts as unhealthy.
  var failure: String? {
    guard let failures, let lastCheck, isFailing else { return nil }
    guard longestHealth != nil else {
      guard lastCheck >= startDeadline else { return nil }
      return "it did not become healthy within \(TimeSpan(startDeadline - start)) (\(failures.reason))"
    }
    let uptime = readable(seconds: (failures.time - start).seconds.rounded())
    return "its health check failed after \(uptime) (\(failures.reason))"
  }

  /// Whether the checks have once succeeded for this long without a failure. Each failure before that starts the bake again.
  func hasFinishedBake(of bake: Duration) -> Bool {
    guard let longestHealth else { return false }
    return longestHealth >= bake
  }

  /// The next batch also waits for the check after a single failure.
  func hasBaked(for bake: Duration) -> Bool { failures == nil && hasFinishedBake(of: bake) }

  /// - Parameter repeats: `false` without a command. Only the end of the bake is then due.
  func nextCheck(bake: Duration, repeats: Bool) -> Duration? {
    guard let lastCheck else { return start }
    var times: [Duration] = repeats ? [lastCheck + Self.interval] : []
    // A bake ends with a successful check, so that a crash just before its end counts.
    if let healthySince, !hasFinishedBake(of: bake) { times.append(healthySince + bake) }
    return times.min()
  }

  /// Whether the check has run on this start of the service.
  func concerns(_ probe: Probe) -> Bool { probe.tree.name == tree && probe.time >= start }

  mutating func note(_ probe: Probe, failure reason: String?, now: Duration) {
    lastCheck = now
    guard let reason else {
      let since = healthySince ?? probe.time
      failures = nil
      healthySince = since
      longestHealth = max(longestHealth ?? .zero, probe.time - since)
      return
    }
    healthySince = nil
    failures = failures ?? (0, now, reason)
    failures?.count += 1
  }
}
