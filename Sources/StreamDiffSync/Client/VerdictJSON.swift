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
      ("time", .number(time)), ("keyspace", .string(keyspace.description)),
      ("channel", .nonEmpty(channel?.description)), ("version", .version(version ?? 0)),
      ("previous_version", .version(previousVersion ?? 0)), ("writer", .nonEmpty(note?.writer)),
      ("message", .nonEmpty(note?.message)), ("problems", .array(problems.map(\.json))),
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
