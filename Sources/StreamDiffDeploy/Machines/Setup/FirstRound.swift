package import StreamDiffCore

/// What a deploy service has done since `deploy --service` started it, according to its report to the server.
package enum FirstRound: Hashable, Sendable {
  case current(version: UInt64)
  case failed(message: String)
  /// The machine has the version ready, and waits for `--spread`.
  case delayed(version: UInt64)
  case noVersion
  case working(version: UInt64)
  case unreported
  case unknown(reason: String)

  /// Tells the service's report from the others on its channel.
  package struct Reporter: Sendable {
    private let command: ServiceCommand
    private let host: String
    private let token: String?

    /// - Parameter token: the name of the service's token. A report with an earlier token does not count.
    package init(running command: ServiceCommand, on host: String, token: String?) {
      self.command = command
      self.host = host
      self.token = token
    }

    fileprivate func hasSent(_ held: HeldReport) -> Bool {
      if let token, held.identity.name != token { return false }
      if let name = command.value(of: "--name") { return held.report.label == name }
      guard held.report.name == host else { return false }
      let reported = held.report.destination
      if command.destination.utf8.count > RolloutLimits.destinationBytes,
        let cut = reported.lastIndex(of: "…")
      {
        return command.destination.utf8.starts(with: reported[..<cut].utf8)
      }
      return reported == command.destination
    }
  }

  /// - Parameter sinceRestart: `nil` if the service was not restarted. An older report is from its former process.
  package init(of reporter: Reporter, in status: RolloutStatus, sinceRestart: Duration?) {
    let own = status.machines.filter { $0.held.isLiveFollower && reporter.hasSent($0.held) }
    if let machine = own.first(where: { $0.held.age <= sinceRestart ?? $0.held.age }) {
      self = Self.state(of: machine)
    } else if status.machines.count < status.counts.total {
      self = .unknown(reason: "the channel has too many machines to list")
    } else {
      self = .unreported
    }
  }

  private static func state(of machine: RolloutStatus.Machine) -> FirstRound {
    let report = machine.held.report
    let target = machine.position.target
    if target == 0 { return .noVersion }
    if machine.held.remainingDelay != nil { return .delayed(version: target) }
    // The server shows the failed command of the former process until the new one has a result.
    let isInherited = report.isStarting && report.commandFailure != nil
    if machine.state == .failed, !isInherited, let failure = report.failure {
      return .failed(message: failure.message)
    }
    if machine.state == .current, !report.isStarting { return .current(version: target) }
    return .working(version: target)
  }

  /// Whether a short wait may bring a result.
  package var isPending: Bool {
    switch self {
    case .working, .unreported: true
    case .current, .failed, .delayed, .noVersion, .unknown: false
    }
  }

  /// The value of `outcome` in JSON.
  package var outcome: String {
    switch self {
    case .current: "current"
    case .failed: "failed"
    case .noVersion: "no_version"
    case .delayed, .working, .unreported: "pending"
    case .unknown: "unknown"
    }
  }

  package var message: String {
    switch self {
    case .current(let version): "this machine runs v\(version)"
    case .failed(let message): "the service runs, but reports a failure: \(printable(message.utf8))"
    case .delayed(let version): "the service waits for --spread before it switches to v\(version)"
    case .noVersion: "the channel has no version yet, and the service waits for one"
    case .working(let version): "the service is still deploying v\(version)"
    case .unreported: "the service has not reported to the server yet"
    case .unknown(let reason): "the state of the service is unknown: \(printable(reason.utf8))"
    }
  }
}
