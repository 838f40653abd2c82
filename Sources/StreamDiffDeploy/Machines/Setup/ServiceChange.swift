import StreamDiffCore

/// How a new unit of `deploy --service` differs from the one that it replaces.
package struct ServiceChange: Sendable {
  /// `nil` if there was no unit, or its command is unreadable.
  package let former: ServiceCommand?
  package let command: ServiceCommand
  /// Includes `ExecStart` only if that is unreadable.
  package let removedSettings: [UnitFile.Setting]
  private let addedSettings: [UnitFile.Setting]

  package init(from formerUnit: UnitFile?, to unit: UnitFile) throws(UnitFile.Fault) {
    let former = formerUnit.flatMap { try? ServiceCommand(of: $0) }
    let formerSettings = (formerUnit ?? unit).settings
    let removed = formerSettings.filter { !unit.settings.contains($0) }
    self.former = former
    command = try ServiceCommand(of: unit)
    removedSettings = removed.filter { !$0.isCommand || former == nil }
    addedSettings = unit.settings.filter { !$0.isCommand && !formerSettings.contains($0) }
  }

  private var formerFlags: [ServiceCommand.Flag] { former?.flags ?? [] }
  package var kept: [ServiceCommand.Flag] { command.flags.filter(formerFlags.contains) }
  package var added: [ServiceCommand.Flag] { command.flags.filter { !formerFlags.contains($0) } }
  package var removed: [ServiceCommand.Flag] { formerFlags.filter { !command.flags.contains($0) } }

  /// The removed settings that an administrator has probably written. `User` follows the owner of DEST.
  package var droppedSettings: [UnitFile.Setting] { removedSettings.filter { $0.key != "User" } }

  /// A printable line for each difference, and for each kept flag that is not for the connection.
  package var lines: [String] {
    var lines: [String] = []
    func compare(_ subject: String, _ value: (ServiceCommand) -> String) {
      guard let former, value(former) != value(command) else { return }
      lines.append(printable("changed the \(subject) from \(value(former)) to \(value(command))".utf8))
    }
    compare("keyspace") { $0.target.keyspace.description }
    compare("channel") { $0.target.channel.description }
    compare("destination") { $0.destination }
    compare("program") { $0.program }
    lines += kept.filter { !$0.isForConnection }.map { "kept    \($0)" }
    lines += removed.map { "removed \($0)" }
    lines += added.map { "added   \($0)" }
    lines += removedSettings.map { "removed \($0)" }
    lines += addedSettings.map { "added   \($0)" }
    return lines
  }
}
