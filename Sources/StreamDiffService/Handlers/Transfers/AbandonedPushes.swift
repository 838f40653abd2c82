import StreamDiffCore
import StreamDiffStorage

/// Runs the leader's `WriterSweep`, so that a push whose client is gone holds up neither the next push nor readers that wait.
enum AbandonedPushes {
  private static let period = Duration.milliseconds(500)

  /// The task ends when it is cancelled, or when the replica is gone.
  static func sweep(on replica: Replica, _ registry: SyncRegistry) -> Task<Void, any Error> {
    Task { [weak replica] in
      var sweep = WriterSweep()
      while true {
        try await Task.sleep(for: period)
        guard let replica else { return }
        guard replica.refusalToLead == nil, replica.readOnly == nil,
          replica.store.markingLeaders.includeCurrent
        else {
          sweep = WriterSweep()
          continue
        }
        let store = replica.store
        let writers = store.writers
        // The mirror of a versioned target is its writer between rounds too.
        let mirrors = writers.pushes.keys.compactMap { store.controls.mirror(of: $0)?.session }
        let removals = sweep.removals(
          from: writers, connected: registry.connectedSessions.union(mirrors), now: replica.now,
          keepsMark: store.canMark)
        let marks = writers.pushes.keys.flatMap { store.markingInheritedPush(to: $0, session: .random()) }
        // The next pass finds again what this one cannot propose.
        for command in marks + removals {
          guard (try? replica.submit(command) { _ in }) != nil else { break }
        }
      }
    }
  }
}
