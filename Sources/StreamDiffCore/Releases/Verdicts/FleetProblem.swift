/// One reason why a channel or a keyspace needs a person. All texts are untrusted.
package struct FleetProblem: Hashable, Sendable {
  /// The most urgent first.
  package enum Kind: String, CaseIterable, Sendable {
    case removed, halted, failed, unhealthy, held
    case droppedVersion = "dropped_version"
    case stalled, silent
    case mirrorLag = "mirror_lag"
    case incompleteList = "incomplete_list"
  }

  static let listedNames: Int = 3

  package let kind: Kind
  /// Empty for the machines that pull the newest version; `nil` for a problem of the whole keyspace.
  package let channel: String?
  /// Such as "2 machines have failed".
  package let summary: String
  /// The cause; for several machines, that of the first. It may be empty.
  package let detail: String
  /// 0 for a problem that is not about single machines.
  package var machines: Int = 0
  /// The labels of the first machines.
  package var names: [String] = []

  /// Such as "stable: 2 machines have failed".
  package var headline: String {
    channel.map { "\($0.isEmpty ? "(newest)" : $0): \(summary)" } ?? summary
  }

  /// The headline, with the machines' names and the cause.
  package var text: String {
    let others = machines > names.count ? " and \(machines - names.count) more" : ""
    let list = names.isEmpty ? "" : " (\(names.joined(separator: ", "))\(others))"
    return headline + list + (detail.isEmpty ? "" : ": \(detail)")
  }
}

extension BatchRollout {
  /// Whether the group has stopped the rollout. A candidate that an operator has dropped needs no attention, unless its return halts.
  package var needsPerson: Bool { isHalted || halt.map { $0.cause != .rollback } ?? false }

  /// What has halted, such as "the rollback from v8".
  var subject: String {
    if hasHaltedReturn { return "the rollback from \(content.name)" }
    if !isRollback { return "the rollout of \(content.name)" }
    return "the \(isFix ? "move" : "rollback") to \(content.name)"
  }

  /// Why `subject` has halted.
  var haltCause: String { hasHaltedReturn ? "a machine did not come up" : haltReason ?? "" }
}
