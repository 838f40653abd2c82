package import StreamDiffCore
package import StreamDiffStorage
import Synchronization

/// Takes a view before a push's first write and another at its seal, so that a patch can be encoded between them, and
/// likewise around each change of versions. It follows the log, and therefore works on followers too.
/// Without a listener it takes no views.
package final class PushViews: Sendable {
  package enum Event: Sendable {
    case began
    case sealed(KeyspaceRecord, before: StateView, after: StateView)
    /// One batch has applied these commands. A view is missing if the state could not give one.
    case changedVersions(KeyspaceRecord, [PatchHistory.Change], before: StateView?, after: StateView?)
    case droppedKeyspace(at: LogIndex)
  }

  private struct Push: Sendable {
    /// `nil` if the push gets no patch.
    var before: StateView?
    var hasWritten = true
    var age = 0
  }

  /// Pushes that hold a view at one time. A view keeps replaced values of all keyspaces on disk.
  private static let maximumPushes = 16

  private let pushes = Mutex<[KeyspaceName: Push]>([:])
  private let listener = SharedClosure<@Sendable (Event) -> Void>()

  /// `body` runs on the apply thread and must not block.
  package func listen(_ body: (@Sendable (Event) -> Void)?) { listener.set(body) }

  package var isEmpty: Bool { pushes.withLock { $0.isEmpty } }

  /// Forgets the pushes that have not written since the last call, and those that have been writing for `periods` calls.
  package func expire(afterPeriods periods: Int) {
    let former = pushes.withLock { pushes in
      let kept = pushes.filter { $0.value.hasWritten && $0.value.age < periods }
      return exchange(
        &pushes, with: kept.mapValues { Push(before: $0.before, hasWritten: false, age: $0.age + 1) })
    }
    // Views are released outside the lock, since that takes time.
    extendLifetime(former)
  }

  package func removeAll() { extendLifetime(pushes.withLock { exchange(&$0, with: [:]) }) }

  func willCommit(_ entries: ArraySlice<CommittedEntry>, to store: StateStore) {
    for entry in entries {
      // Single puts have no fence, and an empty batch only keeps a session alive.
      guard case .operations(let batch) = entry.command, batch.fence > .zero, !batch.operations.bytes.isEmpty,
        batch.kind == .directory || batch.mirrorPosition == nil, let listener = listener.current
      else { continue }
      let isNew = pushes.withLock { pushes in
        pushes[batch.keyspace]?.hasWritten = true
        guard pushes[batch.keyspace] == nil, pushes.count < Self.maximumPushes else { return false }
        pushes[batch.keyspace] = Push(
          before: store.keyspace(named: batch.keyspace) == nil ? nil : try? store.view())
        return true
      }
      if isNew { listener(.began) }
    }
  }

  /// A seal ends its batch, so the state is that at the seal. A mirror's round has no seal, and ends with its position.
  func didCommit(_ entries: ArraySlice<CommittedEntry>, to store: StateStore) {
    for entry in entries {
      switch entry.command {
      case .seal(let name): finish(name, in: store)
      case .operations(let batch) where batch.mirrorPosition != nil:
        // A mirror of a busy plain keyspace has many rounds a second.
        if batch.kind == .directory { finish(batch.keyspace, in: store) } else { _ = remove(batch.keyspace) }
      case .dropKeyspace(let name, _):
        _ = remove(name)
        listener.current?(.droppedKeyspace(at: entry.id.index))
      default: continue
      }
    }
  }

  /// - Returns: `nil` unless the entries change versions. Pass it to `reportVersions` after their commit.
  func viewBeforeVersions(_ entries: ArraySlice<CommittedEntry>, in store: StateStore) -> StateView? {
    listener.current != nil && entries.contains { Self.versionChange(in: $0) != nil }
      ? try? store.view() : nil
  }

  func reportVersions(
    _ entries: ArraySlice<CommittedEntry>, _ outcomes: [StateMachine.Outcome], before: StateView?,
    in store: StateStore
  ) {
    var changes: [KeyspaceName: [PatchHistory.Change]] = [:]
    for (entry, outcome) in zip(entries, outcomes) {
      guard let command = Self.versionChange(in: entry) else { continue }
      changes[command.keyspace, default: []].append(
        PatchHistory.Change(command.action, outcome, at: entry.id.index))
    }
    guard !changes.isEmpty, let listener = listener.current else { return }
    let after = try? store.view()
    for (name, changes) in changes where store.isVersioned(name) {
      guard let keyspace = store.keyspace(named: name) else { continue }
      listener(.changedVersions(keyspace, changes, before: before, after: after))
    }
  }

  private static func versionChange(in entry: CommittedEntry) -> VersionCommand? {
    if case .version(let command) = entry.command, PatchHistory.follows(command.action) {
      command
    } else {
      nil
    }
  }

  private func remove(_ name: KeyspaceName) -> Push? { pushes.withLock { $0.removeValue(forKey: name) } }

  private func finish(_ name: KeyspaceName, in store: StateStore) {
    guard let before = remove(name)?.before, let keyspace = before.keyspace(named: name),
      let after = try? store.view(), after.keyspace(named: name) == keyspace
    else { return }
    listener.current?(.sealed(keyspace, before: before, after: after))
  }
}
