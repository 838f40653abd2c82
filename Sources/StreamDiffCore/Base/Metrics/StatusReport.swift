/// The name, type and description of a metric family.
package struct Metric: Hashable, Sendable {
  package enum Kind: String, Sendable { case counter, gauge, histogram }

  /// Snake case, with seconds or bytes as the unit. Prometheus sees `streamdiff_NAME`, and `_total` after a counter.
  package let name: String
  package let kind: Kind
  package let help: String

  package static func counter(_ name: String, _ help: String) -> Self {
    Self(name: name, kind: .counter, help: help)
  }
  package static func gauge(_ name: String, _ help: String) -> Self {
    Self(name: name, kind: .gauge, help: help)
  }
  package static func histogram(_ name: String, _ help: String) -> Self {
    Self(name: name, kind: .histogram, help: help)
  }
}

/// What the parts of a server report at one moment. `status`, `/metrics` and the status page all show this value.
///
///     report.add(.counter("watch_events", "Events sent to watchers."), events.value)
///     report.add(.gauge("mirror_lag_seconds", "Age of the mirrored state."), lag.seconds, ["keyspace": name])
///     report.table("mirrors", [StatusRow(.ok, ["keyspace": .text(name), "lag_seconds": .number(lag.seconds)])])
///     report.alarm(.warning, "the mirror cannot reach its source", remedy: "Check the source.", keyspace: name)
package struct StatusReport: Sendable {
  package typealias Labels = [String: String]

  enum Value: Sendable {
    case integer(UInt64)
    case number(Double)
    case histogram(LatencyHistogram.Snapshot)
  }

  struct Family: Sendable {
    let metric: Metric
    var series: [(labels: Labels, value: Value)] = []
  }

  /// The most label sets of one metric. Further ones are dropped and counted.
  package static let seriesLimit = 256

  private(set) var families: [Family] = []
  private var positions: [String: Int] = [:]
  package private(set) var droppedSeries = 0
  package private(set) var tables: [StatusTable] = []
  package private(set) var raised: [RaisedAlarm] = []

  package init() {}

  /// An integer without labels also appears under `counters` in `status --json`. Negative values become 0.
  package mutating func add(_ metric: Metric, _ value: some BinaryInteger, _ labels: Labels = [:]) {
    append(metric, .integer(UInt64(clamping: value)), labels)
  }

  package mutating func add(_ metric: Metric, _ value: Bool, _ labels: Labels = [:]) {
    append(metric, .integer(value ? 1 : 0), labels)
  }

  @_disfavoredOverload
  package mutating func add(_ metric: Metric, _ value: Double, _ labels: Labels = [:]) {
    append(metric, .number(value), labels)
  }

  package mutating func add(_ metric: Metric, _ value: LatencyHistogram, _ labels: Labels = [:]) {
    append(metric, .histogram(value.snapshot), labels)
  }

  /// Adds an array to `status --json`. Unless it is empty, it also becomes lines of `status` and a section of the page.
  /// - Parameter name: a plural noun in snake case.
  package mutating func table(_ name: String, _ rows: [StatusRow]) {
    tables.append(StatusTable(name: name, rows: rows))
  }

  /// Reports a problem that needs an operator.
  /// - Parameters:
  ///   - remedy: what to do, as a sentence, with commands in backticks.
  ///   - keyspace: hides the alarm from callers that may not read this keyspace.
  ///   - topic: `nil` for an alarm about this member whose text stays the same.
  package mutating func alarm(
    _ health: HealthLevel, _ problem: String, remedy: String, keyspace: String? = nil,
    topic: AlarmTopic? = nil
  ) {
    let alarm: Alarm = .init(health, problem, remedy: remedy)
    raised.append(RaisedAlarm(alarm: alarm, topic: topic ?? .own(problem), keyspace: keyspace))
  }

  /// The rows of the table `StatusTable.alarms`.
  package var alarms: [StatusRow] {
    raised.map { each in
      StatusRow(
        each.alarm.level,
        [
          "problem": .text(each.alarm.problem), "remedy": .text(each.alarm.remedy),
          "keyspace": each.keyspace.map { .text($0) } ?? .unknown,
        ])
    }
  }

  /// The integers without labels.
  package var counters: [(name: String, value: UInt64)] {
    families.compactMap { family in
      guard let first = family.series.first, first.labels.isEmpty, case .integer(let value) = first.value
      else { return nil }
      return (family.metric.name, value)
    }
  }

  /// A repeated label set keeps its first value, since Prometheus rejects duplicates.
  private mutating func append(_ metric: Metric, _ value: Value, _ labels: Labels) {
    let position = positions[metric.name] ?? families.count
    if position == families.count {
      positions[metric.name] = position
      families.append(Family(metric: metric))
    }
    if families[position].series.count == Self.seriesLimit {
      droppedSeries += 1
    } else if !families[position].series.contains(where: { $0.labels == labels }) {
      families[position].series.append((labels, value))
    }
  }
}
