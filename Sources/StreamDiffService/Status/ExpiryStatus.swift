import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles

/// The keys with deadlines in a replica's keyspaces, for `status`, the metrics and the page.
struct ExpiryStatus: Sendable {
  private var counts: [(name: KeyspaceName, keys: Int)] = []

  init() {}

  /// Blocks. Leaves out deadlines that cannot be read, since the refresh of their tree reports the damage.
  init(_ view: StateView) {
    for keyspace in view.stored.keyspaces where view.mayHaveDeadlines(keyspace.name) {
      guard let position = try? view.deadlinePosition(of: keyspace.name) else { continue }
      counts.append((keyspace.name, position.entries))
    }
  }

  func report(to report: inout StatusReport, of replica: Replica, for rights: Rights) {
    let (overdue, now) = (replica.overdueKeys, replica.expiryTime)
    var rows: [StatusRow] = []
    for (name, keys) in counts where rights.maySee(name.description) {
      let delay = keys == 0 ? .zero : max(.zero, now - (overdue.oldest(in: name) ?? now))
      let labels = ["keyspace": name.description]
      report.add(.gauge("expiring_keys", "Keys that have a deadline."), keys, labels)
      report.add(
        .gauge("expiry_overdue_seconds", "Time since the oldest deadline of a key that still exists."),
        delay.seconds, labels)
      guard keys > 0 else { continue }
      rows.append(
        StatusRow(
          .ok,
          [
            "keyspace": .text(name.description), "keys": .integer(UInt64(keys)),
            "overdue_ms": .integer(UInt64(delay / .milliseconds(1))),
          ]))
    }
    report.table("expiry", rows)
  }
}
