package import StreamDiffCore

/// What a release has done so far. A caller needs it after a failure too, because a version may exist or a channel have moved.
package struct ReleaseRecord: Sendable {
  /// One channel's part, with the wait for its machines.
  package struct Step: Sendable {
    package let stage: ReleaseMachine.Stage
    /// `nil` if the release has not waited.
    package let wait: Result<KeyspaceRollout.Outcome, ClientFailure>?

    package var outcome: KeyspaceRollout.Outcome? {
      if case .success(let outcome) = wait { outcome } else { nil }
    }

    /// Includes the failures that `--max-failures` has tolerated.
    fileprivate var hasFailures: Bool {
      stage.isHalted || outcome.map { $0.gate.verdict != .done || $0.gate.failed > 0 } ?? false
    }

    package var waitFailure: ClientFailure? {
      if case .failure(let failure) = wait { failure } else { nil }
    }
  }

  /// What the target channel named when the release began.
  package internal(set) var initialVersion: UInt64?
  package internal(set) var pushed: PushResult?
  package internal(set) var findings: [ReleaseFinding] = []
  /// The time from the end of the push to the end of the release.
  package internal(set) var waitSeconds: Double = 0
  package internal(set) var canaries: Step?
  package internal(set) var target: Step?
  package internal(set) var undo: RollbackTarget?
  /// After a rollback, why the server cannot read all of that version.
  package internal(set) var damage: String?
  /// Why the release has ended before the target channel had its version.
  package internal(set) var failure: ClientFailure?

  /// The size of the batches in the command that undoes the job.
  package internal(set) var undoBatch: BatchSize?
  package internal(set) var waysOut: [WayOut] = []
  package internal(set) var strandedCanaries: (channel: VersionTag, version: UInt64)?
  package internal(set) var tagShortage: TagShortage?

  /// Whether the keyspace has keys, which no machine can deploy.
  package internal(set) var holdsKeys: Bool = false
  var isOnServer: Bool = true

  private var steps: [Step] { [canaries, target].compactMap(\.self) }

  /// The output of the commands that have failed on the channels that the job has waited for.
  package var failedCommands: [(failure: MachineReport.Failure, machines: [String])] {
    steps.filter(\.hasFailures).flatMap { $0.outcome?.gate.status.failedCommands ?? [] }
  }

  /// The version whose migration outlasts a release that has failed, or a rollback.
  package var lastingMigration: UInt64? {
    let hasFailed = failure != nil || steps.contains(where: \.hasFailures)
    return steps.flatMap { step -> [UInt64] in
      let own = step.stage.version.number
      let migrated = step.outcome?.gate.status.machines.map(\.held.report.migratedVersion) ?? []
      let left = step.stage.ended?.candidate?.version ?? step.stage.previous ?? 0
      return migrated.filter { $0 == own && step.stage.isForward && hasFailed || own < $0 && $0 <= left }
    }.max()
  }

  package var migrationWarning: String? {
    lastingMigration.map { "the database stays migrated: nothing undoes the migration of v\($0)" }
  }

  /// The warnings about one channel's move.
  package func warnings(for stage: ReleaseMachine.Stage) -> [String] {
    var warnings: [String] = []
    if let move = stage.withdrawal {
      warnings.append(
        "the content of \(stage.version.name) was withdrawn from \(stage.channel) \(move.attribution)")
    }
    if let ended = stage.ended, stage.change == .moved {
      warnings.append("this move has ended the rollout of \(ended.content.name) in batches")
    }
    if let number = stage.unretained {
      warnings.append(
        "no tag could be set on v\(number), the last good version of \(stage.channel), so the server may forget it; "
          + "a keyspace has at most \(VersionLimits.taggedVersions) tagged versions")
    }
    if let damage {
      warnings.append(
        "only machines that still have \(stage.version.name) can go back to it, because \(isOnServer ? "the server cannot read it" : "it is damaged"): \(damage)"
      )
    }
    return warnings
  }
}
