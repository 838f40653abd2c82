import StreamDiffCore

extension MemberWeight {
  var zoneText: String { (zone?.description ?? "-") + (isDrained ? " (drained)" : "") }

  /// The weight with two decimals.
  var text: String {
    guard let value else { return "unknown" }
    let hundredths = Int((value * 100).rounded())
    return "\(hundredths / 100).\(hundredths / 10 % 10)\(hundredths % 10)"
  }

  var jsonFields: [(String, JSON)] {
    [
      ("zone", zone.map { .string($0.description) } ?? .null),
      ("weight", value.map { .decimal($0) } ?? .null),
      ("latency_ms", quality.map { .decimal($0.latency.seconds * 1000) } ?? .null),
      ("loss", quality.map { .decimal($0.loss) } ?? .null),
      ("drained", .bool(isDrained)),
    ]
  }
}

extension TransferTimes {
  var json: JSON {
    .object(
      phases.flatMap { phase -> [(String, JSON)] in
        [
          ("\(phase.name)_ms", .decimal(phase.time.seconds * 1000)),
          ("\(phase.name)_budget_ms", .decimal(phase.budget.seconds * 1000)),
        ]
      })
  }
}
