import StreamDiffCore
import StreamDiffService

/// What `tune` prints for one member.
struct TuningOutput {
  let tuning: ServerTunables
  /// The address to which the command has connected.
  let address: String
  let peer: String?
  /// The settings before the command's change; `nil` if it changes nothing.
  let former: [Setting]?

  private var isChange: Bool { former != nil }

  var member: String { "member \(tuning.nodeID) at \(address)" }

  var table: String {
    let defaults = AdaptationSettings()
    let rows = tuning.settings.map { setting in
      let tunable = Tunable(rawValue: setting.name)
      let usual = tunable.map(defaults.text) ?? setting.value
      var marks: [String] = usual == setting.value ? [] : ["* (default: \(usual))"]
      if let old = formerValue(of: setting) { marks.append("was \(printable(old.utf8))") }
      return [
        printable(setting.name.utf8), printable(setting.value.utf8), marks.joined(separator: ", "),
        tunable?.purpose ?? "", tunable?.values ?? "",
      ]
    }
    let heads = ["NAME", peer.map { "FOR \($0)" } ?? "VALUE", "CHANGED", "MEANING", "TAKES"]
    return (TextTable.lines([heads] + rows) + peerLines + [isChange ? outcome : "settings of \(member)"])
      .joined(separator: "\n")
  }

  /// One line with the settings that differ from the defaults, and those of single peers below it.
  var brief: String {
    let settings = changed.isEmpty ? "all defaults" : Self.text(changed)
    return (["\(isChange ? outcome : member); \(settings)"] + peerLines.map { "  \($0)" }).joined(
      separator: "\n")
  }

  /// Explains the settings that have not returned to their defaults; `nil` if all have.
  func note(afterRemoving names: Set<String>) -> String? {
    let kept = changed.filter { names.contains($0.name) }
    guard !kept.isEmpty else { return nil }
    return
      "\(member) keeps \(Self.text(kept)) from tunables.conf or its flags; --persist changes the file too"
  }

  /// - Returns: `nil` unless the command has changed the setting.
  private func formerValue(of setting: Setting) -> String? {
    former?.first { $0.name == setting.name && $0.value != setting.value }?.value
  }

  private var changed: [Setting] {
    let defaults = AdaptationSettings()
    return tuning.settings.filter { Tunable(rawValue: $0.name).map(defaults.text) != $0.value }
  }

  private var outcome: String { "changed \(member); open sessions reached: \(tuning.sessions)" }

  private var peerLines: [String] {
    tuning.peers.map { "for \(printable($0.peer.utf8)): \(Self.text($0.settings))" }
  }

  private static func text(_ settings: [Setting]) -> String {
    settings.map { "\(printable($0.name.utf8))=\(printable($0.value.utf8))" }.joined(separator: " ")
  }

  var json: JSON {
    let peers = tuning.peers.map {
      JSON.object([("peer", .string($0.peer)), ("settings", Self.json($0.settings))])
    }
    let replaced = tuning.settings.compactMap { setting in
      formerValue(of: setting).map { Setting(name: setting.name, value: $0) }
    }
    return .object([
      ("peer", .optional(peer)), ("settings", Self.json(tuning.settings)),
      ("peers", .array(peers)),
      ("sessions", .number(tuning.sessions)), ("node_id", .number(tuning.nodeID)),
      ("address", .string(address)), ("previous", Self.json(replaced)),
    ])
  }

  private static func json(_ settings: [Setting]) -> JSON {
    .object(settings.map { ($0.name, .string($0.value)) })
  }
}
