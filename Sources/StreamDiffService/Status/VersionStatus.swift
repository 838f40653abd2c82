import StreamDiffCore
import StreamDiffStorage

/// The histories of a replica's versioned keyspaces, for `status`, the metrics and the page.
struct VersionStatus: Sendable {
  private(set) var logs: [(name: String, log: VersionLog)] = []

  init() {}

  /// Blocks. Leaves out a history that cannot be read, since the keyspace's own status reports damage.
  init(_ view: StateView) {
    for keyspace in view.stored.keyspaces where view.isVersioned(keyspace.name) {
      guard let history = try? VersionHistory(of: keyspace.name, in: view) else { continue }
      logs.append((keyspace.name.description, history.log()))
    }
  }

  func report(to report: inout StatusReport, for rights: Rights) {
    var rows: [StatusRow] = []
    for (name, log) in logs where rights.maySee(name) {
      let labels = ["keyspace": name]
      report.add(
        .gauge("version_head", "The newest version of a keyspace; 0 before the first."),
        log.head?.number ?? 0,
        labels)
      report.add(.gauge("versions_retained", "Retained versions of a keyspace."), log.versions.count, labels)
      report.add(
        .gauge("version_history_bytes", "Replaced entries that a keyspace keeps for its versions."),
        log.retainedBytes, labels)
      report.add(
        .gauge("version_draft", "1 while a keyspace has unpublished changes."), log.draft != nil, labels)
      rows.append(
        StatusRow(
          .ok,
          [
            "keyspace": .text(name), "head": log.head.map { .integer($0.number) } ?? .unknown,
            "retained": .integer(UInt64(log.versions.count)),
            "history_bytes": .integer(UInt64(clamping: log.retainedBytes)), "draft": .flag(log.draft != nil),
            "job": log.job.map { .text($0) } ?? .unknown,
          ]))
    }
    report.table("versions", rows)
  }
}
