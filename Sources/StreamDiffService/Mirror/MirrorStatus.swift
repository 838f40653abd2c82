import StreamDiffCore
import StreamDiffStorage

/// Reports the lag of a group's mirror targets. It needs only replicated state, so every member can report it, and it grows
/// while no mirror process runs.
enum MirrorStatus {
  /// The lag in seconds from which a row shows a warning.
  private static let warningLag = 60.0

  static func report(_ replica: Replica, to report: inout StatusReport) {
    var rows: [StatusRow] = []
    for (key, value) in replica.store.controls.records(of: .mirror) {
      guard let name = key.keyspace?.description, let record = MirrorRecord(decoding: value) else { continue }
      let lag = record.lag.seconds
      let index = record.position.index.rawValue
      report.add(
        .gauge("mirror_lag_seconds", "Time since the last complete round of a mirror began."), lag,
        ["keyspace": name])
      report.add(
        .gauge("mirror_source_index", "The source index that a mirror's target has reached."), index,
        ["keyspace": name])
      rows.append(
        StatusRow(
          lag < warningLag ? .ok : .warning,
          [
            "keyspace": .text(name), "source_group": .text(record.source.description),
            "source_index": .integer(index), "lag_seconds": .number(lag),
          ]))
    }
    report.table(StatusTable.mirrors, rows)
  }

  static func lags(in replica: Replica) -> [KeyspaceName: Duration] {
    var lags: [KeyspaceName: Duration] = [:]
    for (key, value) in replica.store.controls.records(of: .mirror) {
      if let name = key.keyspace { lags[name] = MirrorRecord(decoding: value)?.lag }
    }
    return lags
  }
}

extension MirrorRecord {
  fileprivate var lag: Duration { .milliseconds(max(UnixTime.milliseconds, position.time) - position.time) }
}
