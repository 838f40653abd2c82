/// A command that an operator can run next, with its effect. `ChannelPosition.waysOut` chooses them.
package struct WayOut: Hashable, Sendable {
  package enum Command: Hashable, Sendable {
    /// - Parameter to: `nil` if a plain `rollback` leads there.
    case rollback(VersionTag, to: UInt64?, batch: BatchSize?)
    case publish(VersionTag, batch: BatchSize?, bake: Duration)
    /// - Parameter machine: `nil` for all that have failed.
    case retry(VersionTag?, machine: String?)
    case forgetSilent
    /// Only a command on the machine can do that.
    case releaseHold
    case untag([VersionTag])
    case checkGroup
    /// The group does not know the mirror's command.
    case restartMirror
  }

  package let command: Command
  /// Such as "To go back to v7".
  package let effect: String
  /// The version that the channel names afterwards, if the command chooses one.
  package let destination: UInt64?

  package init(_ effect: String, _ command: Command, destination: UInt64? = nil) {
    self.effect = effect
    self.command = command
    self.destination = destination
  }

  /// The arguments of `streamdiff`; `nil` if there is no such command.
  package func arguments(in keyspace: KeyspaceName) -> [String]? {
    func flag(_ name: String, _ value: (some CustomStringConvertible)?) -> [String] {
      value.map { [name, $0.description] } ?? []
    }
    switch command {
    case .rollback(let channel, let version, let batch):
      return ["rollback", "\(keyspace):\(channel)"] + flag("--to", version.map { "v\($0)" })
        + flag("--batch", batch)
    case .publish(let channel, let batch, let bake):
      return ["publish", "SOURCE", "\(keyspace):\(channel)"] + flag("--batch", batch)
        + flag("--bake", bake > .zero ? TimeSpan(bake) : nil)
    case .retry(let channel, let machine):
      let name = channel.map { "\(keyspace):\($0)" } ?? "\(keyspace)"
      return ["rollout", "retry"] + (machine.map { [$0] } ?? []) + ["--in", name]
    case .forgetSilent: return ["rollout", "forget", "--silent", "--in", "\(keyspace)"]
    case .checkGroup: return ["health"]
    case .releaseHold, .restartMirror: return nil
    case .untag(let channels): return ["version", "untag", "\(keyspace)"] + channels.map(\.description)
    }
  }

  /// One line for people, which ends with the command.
  /// - Parameter commandLine: adds the program's name and any flags to the arguments.
  package func line(in keyspace: KeyspaceName, _ commandLine: ([String]) -> String = Self.plainCommandLine)
    -> String
  {
    "\(effect): \(arguments(in: keyspace).map(commandLine) ?? advice ?? "")"
  }

  /// What to do where no command can be given.
  package var advice: String? {
    switch command {
    case .releaseHold:
      "take one of the ways in the machine's details; run any `deploy` there as the service's user"
    case .restartMirror: "start the mirror's command again, and check that it reaches both groups"
    default: nil
    }
  }

  package static func plainCommandLine(_ arguments: [String]) -> String {
    shellCommandLine(["streamdiff"] + arguments)
  }
}
