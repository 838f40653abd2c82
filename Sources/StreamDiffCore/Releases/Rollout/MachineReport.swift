/// The bounds and times of rollout reports.
///
/// A machine's `--interval` must be shorter than the idle timeout of every load balancer, proxy and NAT on its way.
/// Changes arrive at once whatever the interval, but a status needs three intervals to notice a dead machine.
package enum RolloutLimits {
  package static let nameBytes: Int = 128
  package static let destinationBytes: Int = 256
  package static let messageBytes: Int = 512
  package static let checkOutputBytes: Int = 160
  /// The end of a failed command's output that a machine reports.
  package static let outputLines: Int = 20
  package static let outputBytes: Int = 4096
  /// The pause between two health checks.
  package static let checkInterval: Duration = .seconds(2)
  /// Health checks that must fail in a row. A single failure may be a hiccup of the check itself.
  package static let checkFailures: Int = 2
  /// Reports that one member holds. Each takes about 400 bytes, and at most 3 KiB.
  package static let reports: Int = 50_000
  /// Reports of one certificate identity on one member. A whole fleet may share a certificate.
  package static let reportsPerIdentity: Int = 20_000
  /// Keyspaces whose refused reports a member tells apart. Clients choose the names.
  package static let refusedKeyspaces: Int = 1000
  /// Rows of counts in a status, so that its summary fits one message.
  package static let groups: Int = 1000
  /// Machines that one request can name.
  package static let forgottenNames: Int = 1000
  /// Machines that each list in the answer to a retry names, so that the answer fits one message.
  package static let listedNames: Int = 500
  /// Reports in one message between members, which then has at most 768 KiB of them.
  package static let batchReports: Int = 256
  /// Orders in one message between members. Each has at most 750 bytes.
  package static let batchOrders: Int = 1000
  /// Reports and orders that wait for one member. Beyond that, it is sent the whole table instead.
  package static let queuedItems: Int = 20_000
  /// Orders of each kind that a member holds. Beyond that, it drops the oldest.
  package static let orders: Int = 100_000
  /// What a follower can choose in place of `repetition`.
  package static let intervals: ClosedRange<Duration> = .seconds(1) ... .seconds(3600)
  /// The longest time between two reports of a follower.
  package static let repetition: Duration = .seconds(10)
  /// A follower is silent after it has missed three repetitions.
  package static let silence: Duration = .seconds(30)
  /// How long a member keeps a follower's report that is not repeated.
  package static let retention: Duration = .seconds(30 * 24 * 3600)
  package static let singlePullRetention: Duration = .seconds(24 * 3600)
}

/// What a pull tells its server about its destination. rollout.proto describes the fields. All texts are untrusted.
package struct MachineReport: Hashable, Sendable {
  package typealias Content = ReleasedContent

  package struct Failure: Hashable, Sendable {
    /// In the order of rollout.proto.
    package enum Stage: String, NumberedCase, Sendable { case pull, held, check, exec, health, migrate }

    package var stage: Stage
    /// What the machine tried to deploy; `nil` if it failed before it knew.
    package var content: Content?
    /// Every reader sees it, so it must not quote a command's output.
    package var message: String
    /// The end of the command's output, from `MachineReport.tail`. It may hold a secret; see `FailedCommands`.
    package var output: String = ""

    package init(_ stage: Stage, at content: Content?, message: String) {
      self.stage = stage
      self.content = content
      self.message = message
    }

    package init(_ stage: Stage, at content: Content?, fitting text: String) {
      self.init(stage, at: content, message: MachineReport.fit(text.utf8, into: RolloutLimits.messageBytes))
    }
  }

  /// What a machine does with the deploy file of a version. In the order of rollout.proto.
  package enum DeployFileUse: String, NumberedCase, Sendable { case unsupported, declined, obeyed }

  package struct Download: Hashable, Sendable {
    package var version: UInt64
    package var receivedBytes: UInt64
    package var contentBytes: UInt64

    package init(version: UInt64, receivedBytes: UInt64, contentBytes: UInt64) {
      (self.version, self.receivedBytes, self.contentBytes) = (version, receivedBytes, contentBytes)
    }
  }

  /// A health check that keeps failing. That is no `Failure` while the service may still be starting.
  package struct FailingCheck: Hashable, Sendable {
    /// For how long it had failed when the machine sent the report.
    package var duration: Duration
    /// The last line of its standard error.
    package var output: String

    package init(duration: Duration, output: String) {
      self.duration = duration
      self.output = output
    }
  }

  package struct CertificateExpiry: Hashable, Sendable {
    /// Seconds since 1970.
    package var time: UInt64
    package var isNear: Bool

    package init(time: UInt64, isNear: Bool) { (self.time, self.isNear) = (time, isNear) }
  }

  package var name: String
  /// Tells apart the pulls of a host that did not choose their names; otherwise empty.
  package var destination: String = ""
  /// A tag; empty for the newest version.
  package var channel: String = ""
  /// Stays the same when the machine gets a new token; `nil` if the pull saves none.
  package var machineID: UInt64?
  package var process: UInt64 = 0
  package var sequence: UInt64 = 0
  package var follows: Bool = false
  package var running: Content?
  package var isPartial: Bool = false
  package var isChecked: Bool = false
  package var isExecuted: Bool = false
  package var failure: Failure?
  package var isChanging: Bool = false
  package var hasStopped: Bool = false
  package var hasEnded: Bool = false
  package var isStarting: Bool = false
  package var interval: Duration?
  package var download: Download?
  /// Rises while a long build reads or writes files. See `WorkMeter`.
  package var workSteps: UInt32 = 0
  package var certificate: CertificateExpiry?
  /// For how long after this report the machine waits for `--spread`.
  package var remainingDelay: Duration?
  package var takesRetries: Bool = false
  /// The number of the last retry that this process has taken.
  package var retry: UInt64 = 0
  /// Whether a retry has no result yet. `failure` is then from before it.
  package var isRetrying: Bool = false
  /// At most one of each kind.
  package var warnings: [MachineWarning] = []
  /// `nil` if the pull cannot take turns.
  package var turn: TurnReport?
  /// `nil` without a result of `--health`.
  package var isHealthy: Bool?
  package var failingCheck: FailingCheck?
  package var deployFile: DeployFileUse = .unsupported
  /// The latest version whose `migrate` has succeeded on this machine; 0 for none.
  package var migratedVersion: UInt64 = 0

  package init(name: String) { self.name = name }

  /// What a status calls the machine.
  package var label: String { destination.isEmpty ? name : "\(name):\(destination)" }
  /// Also holds for a follower that has ended.
  package var isOfFollower: Bool { follows || hasStopped }
  /// The failure of `--check`, `migrate` or `--exec`, which outlasts the process.
  package var commandFailure: Failure? {
    failure.flatMap { [.check, .migrate, .exec].contains($0.stage) ? $0 : nil }
  }

  /// `false` only if the report shows that the machine has neither `--exec` nor `--health`, so that a switch stops nothing.
  var mayHaveService: Bool {
    isExecuted || isHealthy != nil || isChanging || failure != nil || running == nil
  }
  /// Whether `--exec` or the first health check has failed on the live tree, and is not running again.
  package var hasFailedStart: Bool { failure?.stage == .exec && !isExecuted && !isChanging }
  /// Whether the service has started on the live tree. It may have become unhealthy since.
  package var hasStartedService: Bool { running != nil && !isChanging && !hasFailedStart }
  package var isServing: Bool { hasStartedService && isHealthy != false && failingCheck == nil }
  /// A hold is no fault of the version. After a restore, the number in a report may name other content.
  func hasFailed(at version: VersionLog.Version) -> Bool {
    guard let failure, failure.stage != .held, let content = failure.content else { return false }
    return content.version == version.number && content.root ?? version.root == version.root
  }
  /// Whether the client numbers its reports, as every pull does.
  var isOrdered: Bool { process != 0 && sequence != 0 }
  var shouldFollow: Bool { isOfFollower && !hasEnded }
  var silence: Duration { interval.map { $0 * 3 } ?? RolloutLimits.silence }

  /// Keeps a restart from hiding a failure until the new process has a result.
  mutating func inheritFailure(of earlier: MachineReport) {
    if isStarting, failure == nil, channel == earlier.channel { failure = earlier.commandFailure }
  }

  /// Makes text printable, and cuts it between two characters so that it has at most `limit` bytes.
  package static func fit(_ text: some Sequence<UInt8>, into limit: Int) -> String {
    var fitted: String = printable(text.prefix(limit + 4))
    while fitted.utf8.count > limit { fitted.unicodeScalars.removeLast() }
    return fitted
  }

  /// The last lines of a command's output, printable and within the limits of `Failure.output`.
  package static func tail(of output: some Sequence<UInt8>) -> String {
    let lines = output.split { $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r") }
      .suffix(RolloutLimits.outputLines)
    // Long lines give up their ends, so that one of them cannot displace all others.
    var limit = RolloutLimits.outputBytes
    while true {
      let text = lines.map { line in
        fit(line.map { $0 == UInt8(ascii: "\t") ? UInt8(ascii: " ") : $0 }, into: limit)
      }.joined(separator: "\n")
      if text.utf8.count <= RolloutLimits.outputBytes { return text }
      limit -= limit / 4
    }
  }
}

/// The certificate identity under which a member holds a report.
package struct ReporterIdentity: Hashable, Sendable {
  /// All clients without a certificate.
  package static let anonymous: ReporterIdentity = ReporterIdentity(name: "", key: nil)

  /// For people. Different identities may have the same name.
  package let name: String
  /// A digest of all names in the certificate, which a renewal keeps.
  package let key: Digest?

  package init(name: String, key: Digest?) {
    self.name = name
    self.key = key
  }

  package init(_ identity: CallerIdentity) {
    name = MachineReport.fit(identity.description.utf8, into: RolloutLimits.nameBytes)
    key = SHA256.digest(CallerIdentity(names: identity.names, role: nil).encoded)
  }
}

extension MachineReport.FailingCheck {
  /// Such as "its health check has failed for 12 s: connection refused". The text is untrusted.
  package var text: String {
    let line = output.isEmpty ? "" : ": \(output)"
    return "its health check has failed for \(readable(seconds: duration.seconds.rounded()))\(line)"
  }
}
