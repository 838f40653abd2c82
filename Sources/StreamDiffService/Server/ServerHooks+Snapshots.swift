import StreamDiffCore
import StreamDiffReplica

extension ServerHooks {
  /// Runs `onSnapshotSave` for each saved snapshot, until the task is cancelled.
  func follow(_ snapshots: SnapshotKeeper, _ backups: BackupMonitor, _ supervisor: ReplicaSupervisor) async {
    guard onSnapshotSave != nil else { return }
    for await manifest in snapshots.saved.stream where !Task.isCancelled {
      let index = manifest.index
      let isAlone = supervisor.replica.map { $0.members == nil } ?? false
      let origin: SnapshotReplay.Origin? = isAlone ? .live : try? await snapshots.replay.origin(of: index)
      guard let origin, origin != .superseded else { continue }
      // A replayed snapshot holds the current state if no entry follows it.
      let isDated = origin == .live || supervisor.replica?.applied == index
      await backups.runHook(for: manifest, isDated: isDated, isKept: snapshots.catalog[index] != nil) {
        _ = try await saving(manifest)
      }
    }
  }
}
