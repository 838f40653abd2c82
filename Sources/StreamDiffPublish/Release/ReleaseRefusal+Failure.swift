import StreamDiffCore

extension ReleaseRefusal {
  /// Machines that a message names.
  private static let namedMachines: Int = 5

  static func names(_ labels: [String]) -> String {
    let names = labels.prefix(namedMachines).map { printable($0.utf8) }.joined(separator: ", ")
    return labels.count > namedMachines ? "\(names) and \(labels.count - namedMachines) more" : names
  }

  /// The cause in words, with its remedy.
  func failure(on target: ChannelReference) -> ClientFailure {
    let failure = ClientFailure(kind, problem(on: target), reason: isConflict ? .conflict : nil)
    return remedy(on: target.channel).map { failure.with($0) } ?? failure
  }

  private var kind: ClientFailure.Kind {
    switch self {
    case .noChannel, .noVersion, .noCanary, .silentCanaries, .canariesFailed, .contended: .failed
    case .silentFleet, .tooFewMachines: .failed
    default: .refused
    }
  }

  private var isConflict: Bool {
    switch self {
    case .rolledBackMeanwhile, .movedMeanwhile, .haltedReturn, .unexpectedVersion: true
    default: false
    }
  }

  private func problem(on target: ChannelReference) -> String {
    let channel = target.channel
    switch self {
    case .noChannel(let name): return "\(target.keyspace) has no channel \(name)"
    case .noVersion(let name): return "\(target.keyspace) has no version \(name)"
    case .noCanary(let canaries): return "nothing was published, because no machine follows \(canaries)"
    case .silentCanaries(let labels, let canaries):
      return "nothing was published, because a canary is already silent on \(canaries): \(Self.names(labels))"
    case .canariesFailed(let number): return "v\(number) was not promoted to \(channel)"
    case .rolledBackMeanwhile(let watched, let number, let move):
      let event = move.map { "rolled back to v\($0.to) \($0.attribution)" } ?? "removed"
      return "v\(number) was not put on \(channel): while this job ran, \(watched) was \(event)"
    case .movedMeanwhile(let number):
      return "v\(number) was not promoted to \(channel), because that channel has moved meanwhile"
    case .haltedReturn(let name, let number):
      return "v\(number) was not put on \(name), because the rollback of its last release has halted"
    case .tooManyTags(let limit): return "\(channel) has not moved, because \(limit.problem)"
    case .unexpectedVersion(let name, let expected, let found):
      let state = found.map { "names v\($0)" } ?? "does not exist"
      return "channel \(name) \(state), but the condition was \(expected.text), so nothing has moved"
    case .older(let number, let current):
      let subject = number < current ? "it" : "its restored content"
      return "v\(number) was not promoted, because \(subject) is older than v\(current) on \(channel)"
    case .withdrawn(let number, let move):
      return
        "v\(number) was not promoted, because its content was withdrawn from \(channel) \(move.attribution): "
        + ReleaseLedger.Withdrawal.remedy
    case .alreadyRolledBack(let number): return "\(target) was already rolled back to v\(number)"
    case .haltedRollback(let number):
      return "the rollback of \(target) to v\(number) has halted, so only --batch tries that version again"
    case .alreadyDropped(let candidate, let number):
      return "\(target) was already rolled back to v\(number), when v\(candidate) was dropped"
    case .notReturned(let unfinished):
      let state = unfinished.rollout.isHalted ? ", because the rollback has halted" : ""
      let channel = ChannelReference(unfinished.rollout.channel, of: target.keyspace)
      return "\(channel) was already rolled back to v\(unfinished.target), but \(unfinished.text)\(state)"
    case .unfinishedFix(let number):
      return "\(target) has not finished its move to v\(number), and the version before it may not start"
    case .silentFleet(let labels, let name):
      return "\(name) has not moved, because all of its machines are silent (\(Self.names(labels)))"
    case .tooFewMachines(let count, let expected):
      let machines = expected == 1 ? "1 machine" : "\(expected) machines"
      return "\(channel) has not moved: expected \(machines), but \(channel) has \(count)"
    case .neverMoved: return "\(target) has no previous version"
    case .noGoodVersion:
      return "each earlier version of \(target) has failed, has the same content, is forgotten, "
        + "or may be older than what the machines ran before a restore"
    case .holding(let labels, let name):
      return
        "\(name) already names this content, and machines hold it back, as after a restore (\(Self.names(labels))): "
        + "publish other content in batches, or give --batch all without --bake to let them all switch now"
    case .noTurns(let labels, let name):
      return
        "\(name) has not moved, because none of its machines can wait for its turn (\(Self.names(labels))): "
        + "that needs `deploy`. Change them, or leave out --batch and --bake"
    case .contended:
      return "\(channel) has not moved, because other jobs keep changing \(target.keyspace): try again"
    }
  }

  private func remedy(on channel: VersionTag) -> Remedy? {
    switch self {
    case .noChannel, .noVersion: .listVersions
    case .noCanary(let canaries): .deployMachine(canaries)
    case .silentCanaries, .silentFleet: .forgetSilentMachines
    case .notReturned(let unfinished): .showChannel(unfinished.rollout.channel)
    case .rolledBackMeanwhile(let name, _, _), .unexpectedVersion(let name, _, _): .showChannel(name)
    case .haltedReturn(let name, _): .showChannel(name)
    case .older(let number, let current) where number > current: .approveVersion(number)
    case .movedMeanwhile, .older, .tooFewMachines, .haltedRollback: .showChannel(channel)
    case .alreadyRolledBack, .alreadyDropped, .unfinishedFix, .neverMoved, .noGoodVersion: .chooseVersion
    case .canariesFailed, .contended, .holding, .noTurns, .tooManyTags, .withdrawn: nil
    }
  }
}
