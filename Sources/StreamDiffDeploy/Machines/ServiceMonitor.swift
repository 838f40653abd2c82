/// What the health checks say about the service, on the live tree and across switches.
package struct ServiceMonitor: Sendable {
  /// `nil` unless the service has started on the current tree.
  private(set) var health: ServiceHealth?
  var outage: ServiceOutage = ServiceOutage()
  /// Whether the running `exec` has only a successful health check left to wait for.
  private(set) var awaitsHealth: Bool = false

  /// Why the live tree counts as unhealthy.
  package var failure: String? { health?.failure }

  var checkFailureStart: Duration? { outage.notice?.since }

  /// Starts or ends the checks when the live tree has changed. Call it whenever an action has ended.
  /// - Parameters:
  ///   - tree: `nil` unless the service has started on the current tree.
  ///   - hasPassed: whether a check has just succeeded, or there is none.
  mutating func track(_ tree: String?, hasPassed: Bool, startTimeout: Duration, now: Duration) {
    awaitsHealth = false
    guard let tree else { return health = nil }
    guard health?.tree != tree else { return }
    if hasPassed { outage = ServiceOutage() }
    health = ServiceHealth(of: tree, hasPassed: hasPassed, startTimeout: startTimeout, now: now)
  }

  /// - Returns: `false` if the check has run on an earlier start of the service.
  mutating func note(_ probe: ServiceHealth.Probe, failure: ServiceHealth.CheckFailure?, now: Duration)
    -> Bool
  {
    guard health?.concerns(probe) == true else { return false }
    health?.note(probe, failure: failure?.reason, now: now)
    if let failure {
      outage.note(failure, began: probe.time, now: now)
    } else {
      outage = ServiceOutage()
    }
    return true
  }

  mutating func noteStartCheck(_ failure: ServiceHealth.CheckFailure, began: Duration, now: Duration) {
    awaitsHealth = true
    outage.note(failure, began: began, now: now)
  }
}
