public import StreamDiffCore

/// The result of publishing, promoting or rolling back.
public struct ReleaseResult: Sendable {
  /// The version that the release has brought to the channel, or has found there.
  public let version: UInt64
  /// What the channel named before; `nil` if it is new.
  public let previousVersion: UInt64?
  /// `false` if the channel had this content already, another job has given it a newer version, or its batches have halted.
  /// A rollback moves the channel before its batches.
  public let hasMoved: Bool
  /// Whether all connected machines run the version, and at least the expected number. Also true without a wait. It is
  /// `false` only in `ClientFailure.release`.
  public let isComplete: Bool
  public let runningMachines: Int
  /// The names of the machines that have failed, fallen silent or timed out.
  public let failedMachines: [String]
  /// Why a rollout in batches has ended before all machines had the version; otherwise `nil`.
  public let haltReason: String?
  /// Where a rollback leads from this release; `nil` if it has nothing to undo.
  public let undoVersion: UInt64?
  /// `nil` for a promotion and a rollback.
  public let push: PushResult?

  fileprivate init(_ step: ReleaseRecord.Step, of record: ReleaseRecord) {
    let gate = step.outcome?.gate
    version = step.stage.version.number
    previousVersion = step.stage.previous
    hasMoved = step.stage.change == .moved
    haltReason = step.stage.isHalted ? printable(step.stage.haltReason.utf8) : nil
    isComplete = !step.stage.isHalted && (step.wait == nil || gate?.verdict == .done)
    runningMachines = gate?.running ?? 0
    let failed: [String] = gate?.unsuccessful.map(\.held.report.label) ?? []
    // The machine that has halted the batches may be back on the former version, and report no failure.
    let halting: String? = step.stage.haltingMachine
    failedMachines = failed + [halting].compactMap(\.self).filter { !failed.contains($0) }
    undoVersion = record.undo?.version.number
    push = record.pushed
  }
}

extension ClientFailure {
  /// What a release has done, if it has failed because its machines do not run the version; otherwise `nil`.
  public var release: ReleaseResult? { partialResult as? ReleaseResult }
}

extension ReleaseMachine.Stage {
  /// Why the stage has halted, provided that `isHalted` is true.
  package var haltReason: String { rollout?.haltReason ?? "\(version.name) was dropped" }

  fileprivate var haltingMachine: String? {
    guard isHalted, let halt = rollout?.halt else { return nil }
    return [.failed, .notReady, .silent, .timeout].contains(halt.cause) ? halt.name : nil
  }
}

extension RolloutGate {
  fileprivate var unsuccessful: [RolloutStatus.Machine] {
    failures + lost + (verdict == .timeout ? pending : [])
  }
}

/// One channel of a keyspace. Its methods do what the commands of the same names do, and wait for the machines.
///
/// A method throws if the release is not complete, as when a machine fails. `ClientFailure.release` then says whether the
/// channel has moved, and where a rollback leads. If it cannot watch its batches to their end, the group goes on with them.
public struct ReleaseChannel: Sendable {
  fileprivate let client: StreamDiffClient
  fileprivate let target: ChannelReference

  /// Publishes a version, and moves the channel to it.
  /// - Parameter canaries: a channel whose machines must run the version first.
  /// - Throws: the errors of `push`; `.failed` if machines or canaries do not run the version; `.refused` with the reason `.conflict`
  ///   if another client has rolled the channel back meanwhile.
  public func publish(
    _ source: ReleaseSource, via canaries: VersionTag? = nil, options: ReleaseOptions = ReleaseOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> ReleaseResult {
    try await release(.publish(via: canaries), of: source, options, onWarning)
  }

  /// Moves the channel to the version that the machines of another one run.
  /// - Parameter ifVersion: the version that was approved. It must be that of `source`.
  /// - Throws: `.failed` if the machines of `source` do not run the version; `.refused` if it is older than the channel's,
  ///   was withdrawn from it, or would delete more than half of its files.
  public func promote(
    from source: VersionTag = .canary, ifVersion: UInt64? = nil, options: ReleaseOptions = ReleaseOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> ReleaseResult {
    try await release(.promote(from: source, approved: ifVersion), options, onWarning)
  }

  /// Moves the channel back to its last good version.
  /// - Parameters:
  ///   - version: another version to go to.
  ///   - ifVersion: the version that the channel must name.
  /// - Throws: `.refused` for a second rollback in a row, if no good version is retained, and for a `bake`.
  public func rollback(
    to version: UInt64? = nil, ifVersion: UInt64? = nil, options: ReleaseOptions = ReleaseOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> ReleaseResult {
    guard options.bake == nil else { throw ClientFailure(.refused, "a rollback takes no bake") }
    let goal = ReleaseMachine.Goal.rollback(
      to: version.map { .number(VersionNumber($0)) },
      condition: ifVersion.map { .version(VersionNumber($0)) } ?? .any)
    return try await release(goal, options, onWarning)
  }

  private func release(
    _ goal: ReleaseMachine.Goal, of source: ReleaseSource? = nil, _ options: ReleaseOptions,
    _ warn: @escaping @Sendable (String) -> Void
  ) async throws(ClientFailure) -> ReleaseResult {
    try options.check()
    guard goal.canaries != target.channel else {
      throw ClientFailure(.refused, "the canaries need another channel than \(target.channel)")
    }
    let record = await ReleaseDriver(
      goal, on: target, source: source, options: options, client: client,
      observer: WarningObserver(onWarning: warn)
    ).run()
    for step in [record.canaries, record.target].compactMap(\.self) {
      (record.warnings(for: step.stage) + step.machineWarnings).forEach(warn)
      if step.stage.isHalted { warn(printable(step.stage.haltReason.utf8)) }
    }
    if let warning = record.migrationWarning { warn(warning) }
    if let shortage = record.tagShortage {
      warn("keyspace \(target.keyspace) is near a limit: \(shortage.text)")
    }
    for way in record.waysOut + [record.tagShortage?.wayOut].compactMap(\.self) {
      warn(printable(way.line(in: target.keyspace).utf8))
    }
    if let failure = record.failure { throw failure }
    guard let step = record.target else { preconditionFailure("a release has ended without its channel") }
    let result = ReleaseResult(step, of: record)
    guard result.isComplete else { throw ClientFailure(failed: step.shortfall, after: result) }
    return result
  }
}

extension StreamDiffClient {
  /// A channel on which to publish, promote and roll back. Neither it nor the keyspace has to exist yet.
  public func channel(_ name: VersionTag = .stable, of keyspace: KeyspaceName) -> ReleaseChannel {
    ReleaseChannel(client: self, target: ChannelReference(name, of: keyspace))
  }
}

extension ReleaseRecord.Step {
  /// Why the release is not complete.
  fileprivate var shortfall: String {
    if stage.isHalted { return printable(stage.haltReason.utf8) }
    let running = outcome.map { "; machines that run it: \($0.gate.running)" } ?? ""
    let cause =
      outcome?.gate.unsuccessful.isEmpty == false || waitFailure != nil ? machineWarnings.first : nil
    return "\(stage.channel) names \(stage.version.name), but \(cause ?? "too few machines run it")\(running)"
  }

  fileprivate var machineWarnings: [String] {
    if let waitFailure {
      return ["the state of the machines on \(stage.channel) is unknown: \(waitFailure.detail)"]
    }
    guard let gate = outcome?.gate else { return [] }
    let problems = gate.unsuccessful.map(\.held.report).map {
      "\($0.label): \($0.failure?.message ?? "has not reported \(stage.version.name)")"
    }
    return (problems + gate.status.machineWarnings).map { printable($0.utf8) }
  }
}
