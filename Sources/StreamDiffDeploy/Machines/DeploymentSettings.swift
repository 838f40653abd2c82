import StreamDiffCore

/// The choices of a `DeploymentMachine`. Only a deploy file changes them, and only `commands` and `startTimeout`.
package struct DeploymentSettings: Sendable {
  package enum Source: Equatable, Sendable {
    case newest
    /// A tag that may move.
    case tag
    /// A tag in whose rollouts the machine takes turns. Its name decides its place.
    case channel(machine: String)
  }

  package enum Command: String, Sendable {
    case check, migrate, exec
    /// The action `exec` also waits for a health check. The driver's reasons then say which of the two has failed.
    case health
  }

  /// Where a machine goes when its service does not start.
  package enum Recovery: Sendable {
    case stay
    case goodTree
    /// The good tree, or without one the channel's last good version.
    case goodTreeOrVersion
  }

  package var mode: PullMode = .single
  package var safeguard: SourceGuard.Policy = .refuse
  package var source: Source = .newest
  package var commands: Set<Command> = []
  /// The commands that a deploy file would supply, because no flag overrides them.
  package var fileCommands: Set<Command> = []
  /// Such a machine always has the command `exec`, which may do nothing. So it has a good tree when a version brings a real one.
  package var obeysDeployFile: Bool = false
  /// Whether the version or the machine names anything to run for `exec`.
  package var restartsService: Bool = true
  package var recovery: Recovery = .stay
  /// The time that a service gets to become healthy.
  package var startTimeout: Duration = .seconds(600)
  package var switchDelay: Duration = .zero
  /// What messages call the link to the current tree.
  package var link: String = "current"
  /// How messages tell an operator to release a hold after a restore, and a hold of the deletion guard.
  package var lossAdvice: String = Remedy.acceptLoss.description
  package var deletionAdvice: String = Remedy.acceptDeletions.description

  package init() {}

  package var follows: Bool { mode == .following }
  package var isUnattended: Bool { safeguard == .hold }
  package var hasExec: Bool { commands.contains(.exec) || hasHealth }
  package var hasHealth: Bool { commands.contains(.health) }
  package var turnName: String? { if case .channel(let name) = source { name } else { nil } }

  /// Whether the pull recovers from failures without an operator.
  var recovers: Bool { follows || recovery != .stay || isUnattended }

  /// Whether the driver's reasons say which command has failed. With a deploy file, `hasHealth` may change before a report.
  var namesCommands: Bool { hasHealth || obeysDeployFile }

  /// What messages call a command: its flag, or its setting in a deploy file.
  func name(of command: Command) -> String { (fileCommands.contains(command) ? "" : "--") + command.rawValue }

  /// What messages call the step after a switch.
  package var execSubject: String { namesCommands ? "the service" : "--exec" }

  func execProblem(_ reason: String) -> String { namesCommands ? reason : "--exec failed (\(reason))" }

  /// Gives each name its own share of the time, evenly distributed and the same for every version.
  package mutating func spread(over time: Duration, as name: String) {
    switchDelay = time * (Double(SHA256.digest(Array(name.utf8)).shortened >> 11) / Double(1 << 53))
  }
}
