package import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// Passes applied changes from the apply thread to watchers. Without watchers it costs one lock for each batch.
package final class ChangeFeed: Sendable {
  /// Memory for the changes that all watchers share.
  private static let capacity = 16 << 20

  private let buffer: Mutex<ChangeBuffer>
  private let queues = Mutex<[ObjectIdentifier: PublicationQueue]>([:])
  private let listener = SharedClosure<@Sendable () -> Void>()

  init(applied: LogIndex) { buffer = Mutex(ChangeBuffer(applied: applied, capacity: Self.capacity)) }

  /// `body` runs on the apply thread after each batch while there are watchers. It must not block.
  package func onChange(_ body: (@Sendable () -> Void)?) { listener.set(body) }

  package func withBuffer<Value: Sendable>(_ body: (inout ChangeBuffer) -> Value) -> Value {
    buffer.withLock { body(&$0) }
  }

  package func addWatcher(of keyspace: KeyspaceName) -> PublicationQueue {
    let queue = PublicationQueue(of: keyspace)
    queues.withLock { $0[ObjectIdentifier(queue)] = queue }
    withBuffer { $0.addWatcher(of: keyspace) }
    return queue
  }

  package func removeWatcher(_ queue: PublicationQueue) {
    withBuffer { $0.removeWatcher(of: queue.keyspace) }
    queues.withLock { $0[ObjectIdentifier(queue)] = nil }
  }

  /// Releases the views that stalled watchers have not taken, since views keep the state open.
  package func close() {
    for queue in queues.withLock({ exchange(&$0, with: [:]) }).values { queue.discard(through: .maximum) }
  }

  /// Takes entries that were just committed to `store`.
  func publish(
    _ entries: ArraySlice<CommittedEntry>, _ outcomes: [StateMachine.Outcome], in store: StateStore
  ) {
    guard let last = entries.last?.id.index else { return }
    let isWatched = withBuffer { buffer in
      let previous = buffer.applied
      buffer.applied = last
      guard buffer.isWatched else { return false }
      for (entry, outcome) in zip(entries, outcomes) {
        if case .version(let command) = entry.command {
          buffer.changeVersions(of: command.keyspace, at: entry.id.index)
        }
        if let change = AppliedChange(entry.command, outcome, at: entry.id.index) {
          buffer.append(change)
        } else if case .dropKeyspace(let name, _) = entry.command,
          store.drops.refusal(ofPushTo: name, since: previous) != nil
        {
          buffer.drop(name, at: entry.id.index)
        } else if case .version(let command) = entry.command, case .published(let version, true) = outcome,
          !version.isAdopted, let since = buffer.publish(command.keyspace, at: entry.id.index),
          let view = try? store.view()
        {
          // A version command is alone in its batch, so this is the view at its index.
          queues.withLock { queues in
            for queue in queues.values where queue.keyspace == command.keyspace {
              queue.append(view, since: since)
            }
          }
        }
      }
      return true
    }
    if isWatched { listener.current?() }
  }
}
