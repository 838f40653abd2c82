import StreamDiffCore
import StreamDiffService

/// The output of `deploy --service`.
struct InstallationReport {
  let installed: InstalledService
  let change: ServiceChange
  let user: String
  let tokenName: String?
  let changesToken: Bool
  let changesUnit: Bool
  let restarts: Bool
  /// The drop-ins that replace the unit's command.
  let overrides: [String]

  private var service: DeploymentService { installed.service }

  var summary: String {
    var lines = [changesUnit ? "wrote \(installed.unitPath)" : "\(installed.unitPath) is unchanged"]
    lines += change.lines.map { "  \($0)" }
    if let tokenName {
      lines.append("\(changesToken ? "saved" : "kept") \(tokenName) in \(service.tokenPath)")
    }
    if restarts, installed.unitBytes != nil { lines.append("restarted the service") }
    if overrides.isEmpty {
      lines.append(
        "\(service.destination)/current now follows \(change.command.target), also after a reboot, as the user \(user)"
      )
      if change.added.contains(where: { ["--allow", "--check", "--exec", "--health"].contains($0.name) }) {
        lines.append(
          "--check and --exec run as that user too, so reloading a service needs a rule for sudo or polkit")
      }
    }
    lines.append("Its log: journalctl -fu \(service.unit)")
    return lines.joined(separator: "\n")
  }

  func json(with round: FirstRound) -> JSON {
    func text(_ value: (some CustomStringConvertible)?) -> JSON {
      value.map { .string($0.description) } ?? .null
    }
    let target = change.command.target
    let former = change.former?.target
    return .object([
      ("unit", .string(service.unit)), ("unit_file", .string(installed.unitPath)), ("user", .string(user)),
      ("destination", .string(service.destination)),
      ("token_file", tokenName == nil ? .null : .string(service.tokenPath)),
      ("keyspace", text(target.keyspace)), ("channel", text(target.channel)),
      ("previous_keyspace", text(former?.keyspace)), ("previous_channel", text(former?.channel)),
      ("kept_flags", JSON(change.kept)), ("added_flags", JSON(change.added)),
      ("removed_flags", JSON(change.removed)),
      ("removed_settings", .array(change.removedSettings.map { text($0) })),
      ("overridden_by", .array(overrides.map(JSON.string))),
      ("token_changed", .bool(changesToken)), ("restarted", .bool(restarts)),
      ("first_round", .object([("outcome", .string(round.outcome)), ("message", .string(round.message))])),
    ])
  }
}

extension JSON {
  /// An array of the words that give these flags to a command.
  init(_ flags: [ServiceCommand.Flag]) { self = .array(flags.flatMap(\.words).map(JSON.string)) }
}
