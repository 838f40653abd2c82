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
      let lag = max(0, Double(UnixTime.milliseconds) - Double(record.position.time)) / 1000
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
    report.table("mirrors", rows)
  }
}
