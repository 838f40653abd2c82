package import StreamDiffCore

extension RolloutStatus {
  /// The object of `rollout status --json`, and of each keyspace in `/api/rollout`.
  package func json(of keyspace: KeyspaceName) -> JSON { .object(fields(of: keyspace)) }

  package func fields(of keyspace: KeyspaceName) -> [(String, JSON)] {
    [
      ("keyspace", .string(keyspace.description)), ("complete", .bool(isComplete)),
      ("warnings", .array(warnings.map { .string($0) })), ("total", .number(counts.total)),
      ("counts", counts.json), ("ended", .number(ended)), ("held", .number(counts.held)),
      ("version_without_channel", versionWithoutChannel.map { .number($0) } ?? .null),
      ("groups", .array(groups.map(\.json))),
      ("machines", .array(machines.map { json(of: $0) })), ("members", .array(members.map(\.json))),
      ("batches", .array(batches.map(\.json))), ("unhealthy", .number(unhealthy)),
    ]
  }

  private func json(of machine: Machine) -> JSON {
    .object(machine.fields + [("problem", .nonEmpty(problem(of: machine)?.rawValue))])
  }
}

extension WayOut {
  /// - Parameter commandLine: see `line`.
  package func json(in keyspace: KeyspaceName, _ commandLine: ([String]) -> String = Self.plainCommandLine)
    -> JSON
  {
    .object([
      ("effect", .string(effect)), ("command", .nonEmpty(arguments(in: keyspace).map(commandLine))),
      ("advice", .nonEmpty(advice)),
    ])
  }
}

extension BatchProgress {
  fileprivate var json: JSON {
    let machines: [(String, JSON)] = TurnReport.Standing.allCases.map {
      ($0.rawValue, .number(counts[$0] ?? 0))
    }
    let progress: [(String, JSON)] = [
      ("phase", .string(rollout.phase.rawValue)), ("batch", .number(rollout.cursor.batch)),
      ("batch_count", .number(rollout.cursor.batches)), ("machines", .object(machines)),
      ("summary", .string(summary)), ("halted", .bool(rollout.isHalted)),
      ("author", .string(WriterText.short(rollout.note.writer))),
    ]
    return .object(rollout.members + progress)
  }
}

extension BatchRollout {
  /// The fields that a status shares with the result of a release.
  package var members: [(String, JSON)] {
    let cause: JSON? = halt.map { halt in
      .object([
        ("cause", .string(halt.cause.rawValue)), ("name", .nonEmpty(halt.name)),
        ("failures", .number(halt.failures)),
        ("reason", .nonEmpty(haltReason)),
      ])
    }
    return [
      ("channel", .string(channel.description)), ("version", .number(content.version)),
      ("size", .string(policy.size.description)), ("bake_seconds", .decimal(policy.bake.seconds)),
      ("timeout_seconds", .decimal(policy.timeout.seconds)),
      ("max_failures", .number(policy.maximumFailures)),
      ("started", .number(note.time / 1000)), ("writer", .string(note.writer)), ("halt", cause ?? .null),
    ]
  }
}

extension RolloutStatus.Counts {
  fileprivate var json: JSON {
    .object(RolloutStatus.State.allCases.map { ($0.rawValue, .number(self[$0])) })
  }
}

extension RolloutStatus.Group {
  fileprivate var json: JSON {
    .object(
      position.members + [("counts", counts.json), ("ended", .number(ended)), ("held", .number(counts.held))])
  }
}

extension RolloutStatus.Position {
  fileprivate var members: [(String, JSON)] {
    [
      ("channel", .nonEmpty(channel)), ("target", .version(target)), ("version", .version(version)),
      ("other_content", .bool(isOtherContent)),
    ]
  }
}

extension RolloutStatus.Machine {
  package var json: JSON { .object(fields) }

  fileprivate var fields: [(String, JSON)] {
    let report: MachineReport = held.report
    let names: [(String, JSON)] = [
      ("name", .string(report.name)), ("destination", .nonEmpty(report.destination)),
      ("identity", .nonEmpty(held.identity.name)), ("state", .string(state.rawValue)),
    ]
    let details: [(String, JSON)] = [
      ("root", .nonEmpty(report.running?.root?.description)), ("partial", .bool(report.isPartial)),
      ("follows", .bool(report.follows)), ("check", result(of: .check, hasPassed: report.isChecked)),
      ("exec", result(of: .exec, hasPassed: report.isExecuted)), ("failure", report.failure?.json ?? .null),
      ("changing", .bool(report.isChanging)), ("stopped", .bool(report.hasStopped)),
      ("age_seconds", .decimal(held.age.seconds)),
    ]
    let ownFiles: [String] = report.warnings.first { $0.kind == .applicationFiles }?.paths ?? []
    let remarks: [(String, JSON)] = [
      ("ended", .bool(report.hasEnded)), ("name_shared", .bool(held.isNameShared)),
      (
        "interval_seconds",
        report.follows ? .decimal((report.interval ?? RolloutLimits.repetition).seconds) : .null
      ),
      ("download", report.download?.json ?? .null),
      ("certificate_expiry", report.certificate.map { .number($0.time) } ?? .null),
      ("certificate_expiring", .bool(report.certificate?.isNear == true)),
      ("remaining_delay_seconds", held.remainingDelay.map { .decimal($0.seconds) } ?? .null),
      ("retrying", .bool(report.isRetrying)),
      ("warnings", .array(report.warnings.filter { $0.kind != .applicationFiles }.map(\.json))),
      ("application_files", .array(ownFiles.map { .string($0) })),
    ]
    let batches: [(String, JSON)] = [
      ("takes_turns", .bool(report.turn != nil)), ("turn", .nonEmpty(report.standing?.rawValue)),
      ("healthy", report.isHealthy.map { .bool($0) } ?? .null),
      ("failing_check", held.failingCheck?.json ?? .null),
      ("standstill_seconds", .decimal(standstill.seconds)),
      ("deploy_file", .string(report.deployFile.rawValue)),
      ("migrated_version", .version(report.migratedVersion)),
    ]
    return names + position.members + details + remarks + batches
  }

  private func result(of stage: MachineReport.Failure.Stage, hasPassed: Bool) -> JSON {
    held.report.failure?.stage == stage ? "failed" : hasPassed ? "passed" : .null
  }
}

extension MachineReport.FailingCheck {
  fileprivate var json: JSON {
    .object([("seconds", .decimal(duration.seconds)), ("output", .string(output))])
  }
}

extension MachineReport.Failure {
  fileprivate var json: JSON {
    .object([
      ("stage", .string(stage.rawValue)), ("version", .version(content?.version ?? 0)),
      ("root", .nonEmpty(content?.root?.description)), ("message", .string(message)),
    ])
  }
}

extension MachineWarning {
  fileprivate var json: JSON {
    .object([
      ("kind", .string(kind.rawValue)), ("paths", .array(paths.map { .string($0) })),
      ("more", .bool(hasMore)),
    ])
  }
}

extension MachineReport.Download {
  fileprivate var json: JSON {
    .object([
      ("version", .version(version)), ("received_bytes", .number(receivedBytes)),
      ("content_bytes", .number(contentBytes)),
    ])
  }
}

extension RolloutStatus.Member {
  fileprivate var json: JSON {
    .object([
      ("node_id", .number(node)), ("address", .nonEmpty(address)), ("error", .nonEmpty(error)),
      ("starting", .bool(isStarting)), ("refusing", .bool(isRefusing)), ("reports", .number(reports)),
      ("covered", .bool(isCovered)),
    ])
  }
}

extension JSON {
  static func nonEmpty(_ text: String?) -> JSON {
    text.flatMap { $0.isEmpty ? nil : .string($0) } ?? .null
  }
  static func version(_ number: UInt64) -> JSON { number == 0 ? .null : .number(number) }
}
