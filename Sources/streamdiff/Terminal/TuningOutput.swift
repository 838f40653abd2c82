import StreamDiffCore
import StreamDiffService

/// What `tune` prints for one member.
struct TuningOutput {
  let tuning: ServerTunables
  /// The address to which the command has connected.
  let address: String
  let peer: String?
  /// The settings before the command's change; `nil` if it changes nothing.
  let former: ServerTunables?

  var member: String { "member \(tuning.nodeID) at \(address)" }

  /// What the command has changed, or else all settings.
  /// - Parameter isBrief: leaves out the settings that have their defaults.
  func text(isBrief: Bool) -> String {
    (former.map(changes) ?? (isBrief ? brief : table)).joined(separator: "\n")
  }

  private var table: [String] {
    let defaults = AdaptationSettings()
    let rows = tuning.settings.map { setting in
      let tunable = Tunable(rawValue: setting.name)
      let usual = tunable.map(defaults.text) ?? setting.value
      return [
        printable(setting.name.utf8), printable(setting.value.utf8),
        usual == setting.value ? "" : "* (default: \(usual))", tunable?.purpose ?? "", tunable?.values ?? "",
      ]
    }
    let heads = ["NAME", peer.map { "FOR \($0)" } ?? "VALUE", "CHANGED", "MEANING", "TAKES"]
    return TextTable.lines([heads] + rows) + peerLines + ["settings of \(member)"]
  }

  private var brief: [String] {
    ["\(member); \(changed.isEmpty ? "all defaults" : Self.text(changed))"] + peerLines.map { "  \($0)" }
  }

  private func changes(since former: ServerTunables) -> [String] {
    var lines = tuning.settings.compactMap { setting in
      formerValue(of: setting).map { "\(Self.text([setting])), was \(printable($0.utf8))" }
    }
    if let peer { lines = lines.map { "for \(peer): \($0)" } }
    for old in former.peers where !tuning.peers.contains(where: { $0.peer == old.peer }) {
      lines.append("for \(printable(old.peer.utf8)): removed \(Self.text(old.settings))")
    }
    guard !lines.isEmpty else { return ["\(member) has these values already"] }
    return lines + ["changed \(member); open sessions reached: \(tuning.sessions)"]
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
    former?.settings.first { $0.name == setting.name && $0.value != setting.value }?.value
  }

  private var changed: [Setting] {
    let defaults = AdaptationSettings()
    return tuning.settings.filter { Tunable(rawValue: $0.name).map(defaults.text) != $0.value }
  }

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
