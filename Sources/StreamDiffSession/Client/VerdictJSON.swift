package import StreamDiffCore

extension FleetVerdict {
  /// The fields that `health NAME`, `status NAME` and `/api/rollout` share.
  package var fields: [(String, JSON)] {
    [
      ("healthy", .bool(isHealthy)), ("problems", .array(problems.prefix(Self.listedProblems).map(\.json))),
      ("problem_count", .number(problems.count)), ("affected_machines", .number(machines)),
      ("mirror_lag_seconds", mirrorLag.map { .decimal($0.seconds) } ?? .null),
    ]
  }
}

extension FleetEvent {
  /// The input of the event hook.
  package var json: JSON {
    .object([
      ("event", .string(kind.rawValue)), ("text", .string(text)), ("warning", .bool(isWarning)),
      ("time", .number(time)), ("keyspace", .nonEmpty(keyspace?.description)),
      ("channel", .nonEmpty(channel?.description)), ("version", .version(version ?? 0)),
      ("previous_version", .version(previousVersion ?? 0)), ("writer", .nonEmpty(note?.writer)),
      ("message", .nonEmpty(note?.message)), ("problems", .array(problems.map(\.json))),
      ("alarm", raised.map { json(of: $0.alarm) } ?? .null),
    ])
  }

  private func json(of alarm: Alarm) -> JSON {
    .object([
      ("health", .string(alarm.level.rawValue)), ("problem", .string(alarm.problem)),
      ("remedy", .string(alarm.remedy)), ("node_id", node.map { .number($0.rawValue) } ?? .null),
    ])
  }
}

extension FleetProblem {
  fileprivate var json: JSON {
    .object([
      ("problem", .string(kind.rawValue)), ("channel", .nonEmpty(channel)), ("summary", .string(summary)),
      ("detail", .nonEmpty(detail)), ("machines", .number(machines)),
      ("names", .array(names.map { .string($0) })),
    ])
  }
}
