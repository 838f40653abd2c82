import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Synchronization

/// The size of a replica's data directory and of its parts, for `status`, the metrics and the page.
final class SpaceMeter: Sendable {
  /// A measurement lists every file, so the next one waits this many times as long as it took.
  private static let pauseFactor: Int = 20

  private struct State {
    var space: DirectorySpace?
    var next: ContinuousClock.Instant = .now
  }

  private let state: Mutex<State> = Mutex(State())

  /// Blocks.
  func measureIfDue(_ replica: Replica, _ view: StateView) {
    if state.withLock({ $0.next <= .now }) { measure(replica, view) }
  }

  /// Blocks.
  @discardableResult
  func measure(_ replica: Replica, _ view: StateView) -> DirectorySpace? {
    let start = ContinuousClock.now
    let space = replica.store.space(of: replica.configuration.directory, log: replica.parts.logPath, in: view)
    let next = ContinuousClock.now + start.duration(to: .now) * Self.pauseFactor
    state.withLock { $0 = State(space: space, next: next) }
    return space
  }

  /// Reports the last measurement.
  func report(to report: inout StatusReport) {
    guard let space = state.withLock({ $0.space }) else { return }
    report.add(.gauge("directory_bytes", "Disk space of the data directory."), space.total)
    for (name, bytes) in space.parts {
      report.add(
        .gauge("directory_part_bytes", "Disk space of a part of the data directory."), bytes, ["part": name])
    }
    let row = StatusRow(
      .ok,
      [
        "directory_bytes": .integer(space.total), "content_bytes": .integer(space.content),
        "history_bytes": .integer(space.history), "garbage_bytes": .integer(space.garbage),
        "log_bytes": .integer(space.log), "snapshots_bytes": .integer(space.snapshots),
        "other_bytes": .integer(space.other),
      ])
    report.table("space", [row])
  }
}
