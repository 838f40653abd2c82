package import StreamDiffCore
package import StreamDiffStorage
import Synchronization

/// Takes a view before a push's first write and another at its seal, so that a patch can be encoded between them. It
/// follows the log, and therefore works on followers too. Without a listener it takes no views.
package final class PushViews: Sendable {
  package enum Event: Sendable {
    case began
    case sealed(KeyspaceRecord, before: StateView, after: StateView)
    case droppedKeyspace
  }

  private struct Push: Sendable {
    /// `nil` if the push gets no patch.
    var before: StateView?
    var hasWritten = true
  }

  /// Pushes that hold a view at one time. A view keeps replaced values of all keyspaces on disk.
  private static let maximumPushes = 16

  private let pushes = Mutex<[KeyspaceName: Push]>([:])
  private let listener = SharedClosure<@Sendable (Event) -> Void>()

  /// `body` runs on the apply thread and must not block.
  package func listen(_ body: (@Sendable (Event) -> Void)?) { listener.set(body) }

  package var isEmpty: Bool { pushes.withLock { $0.isEmpty } }

  /// Forgets the pushes that have not written since the last call.
  package func removeIdle() {
    let former = pushes.withLock { pushes in
      exchange(
        &pushes,
        with: pushes.filter(\.value.hasWritten).mapValues { Push(before: $0.before, hasWritten: false) })
    }
    // Views are released outside the lock, since that takes time.
    extendLifetime(former)
  }

  package func removeAll() { extendLifetime(pushes.withLock { exchange(&$0, with: [:]) }) }

  func willCommit(_ entries: ArraySlice<CommittedEntry>, to store: StateStore) {
    for entry in entries {
      // Single puts have no fence, and an empty batch only keeps a session alive.
      guard case .operations(let batch) = entry.command, batch.fence > .zero, !batch.operations.bytes.isEmpty,
        let listener = listener.current
      else { continue }
      let isNew = pushes.withLock { pushes in
        let known = pushes[batch.keyspace]
        guard known != nil || pushes.count < Self.maximumPushes else { return false }
        // A mirror of a busy plain keyspace seals many times a second.
        let isSkipped =
          batch.kind == .plain && batch.mirrorPosition != nil || store.keyspace(named: batch.keyspace) == nil
        pushes[batch.keyspace] = Push(before: isSkipped ? nil : known.map(\.before) ?? (try? store.view()))
        return known == nil
      }
      if isNew { listener(.began) }
    }
  }

  /// A seal ends its batch, so the state is that at the seal.
  func didCommit(_ entries: ArraySlice<CommittedEntry>, to store: StateStore) {
    for entry in entries {
      switch entry.command {
      case .seal(let name):
        guard let before = pushes.withLock({ $0.removeValue(forKey: name) })?.before,
          let keyspace = before.keyspace(named: name), let after = try? store.view(),
          after.keyspace(named: name) == keyspace
        else { continue }
        listener.current?(.sealed(keyspace, before: before, after: after))
      case .dropKeyspace(let name, _):
        extendLifetime(pushes.withLock { $0.removeValue(forKey: name) })
        listener.current?(.droppedKeyspace)
      default: continue
      }
    }
  }
}
