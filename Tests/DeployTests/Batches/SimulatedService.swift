import StreamDiffCore
import StreamDiffDeploy

/// What the service of one version does.
enum ServiceBehavior: Equatable {
  case works, failsCheck, doesNotStart, neverHealthy
  case crashes(after: Duration)
  /// Once it has started anywhere, earlier versions run on, but no longer start.
  case migrates
}

/// What all hosts share.
struct ServiceEnvironment {
  var behaviors: [UInt64: ServiceBehavior] = [:]
  /// The lowest version that can start on the database.
  var schema: UInt64 = 0
  var databaseDownUntil = Duration.zero
}

/// The service of one host, as it really is.
struct SimulatedService {
  /// A fault of the host, such as a bad disk, that fails the checks of every version.
  var isSick = false
  /// When `--exec` last ran; `nil` from a switch until then.
  private(set) var launch: Duration?
  /// When the first check after `--exec` succeeded.
  var start: Duration?
  private(set) var launches = 0
  private(set) var bootEnd = Duration.zero
  /// Since when the checks have failed without a success, on whichever versions.
  private(set) var failingSince: Duration?
  /// The checks that have failed in a row since the service last started, or its machine's `deploy`.
  var failedChecks = 0
  /// The longest series of successful checks since the switch.
  private(set) var longestHealth = Duration.zero
  private var healthySince: Duration?

  mutating func stop() {
    launch = nil
    start = nil
    healthySince = nil
    longestHealth = .zero
  }

  /// - Returns: whether `--exec` succeeds.
  mutating func launch(_ version: UInt64, in environment: inout ServiceEnvironment, now: Duration) -> Bool {
    stop()
    launches += 1
    guard environment.behaviors[version] != .doesNotStart, version >= environment.schema else { return false }
    if environment.behaviors[version] == .migrates { environment.schema = version }
    launch = now
    return true
  }

  mutating func reboot(now: Duration) { bootEnd = now + .seconds(8) }

  mutating func check(_ version: UInt64, in environment: ServiceEnvironment, now: Duration)
    -> ServiceHealth.CheckFailure?
  {
    var fails = isSick || now < environment.databaseDownUntil || now < bootEnd
    switch environment.behaviors[version] {
    case .neverHealthy: fails = true
    case .crashes(let time): if let launch, now >= launch + time { fails = true }
    default: break
    }
    guard fails else {
      let since = healthySince ?? now
      failingSince = nil
      failedChecks = 0
      healthySince = since
      longestHealth = max(longestHealth, now - since)
      return nil
    }
    failingSince = failingSince ?? now
    failedChecks += 1
    healthySince = nil
    return .init("exit code 7", output: "connection refused")
  }
}
