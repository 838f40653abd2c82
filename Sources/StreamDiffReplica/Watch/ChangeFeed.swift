package import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// Passes applied changes from the apply thread to watchers. Without watchers it costs one lock for each batch.
package final class ChangeFeed: Sendable {
  /// Memory for the changes that all watchers share.
  private static let capacity = 16 << 20

  private let buffer: Mutex<ChangeBuffer>
  private let listener = SharedClosure<@Sendable () -> Void>()

  init(applied: LogIndex) { buffer = Mutex(ChangeBuffer(applied: applied, capacity: Self.capacity)) }

  /// `body` runs on the apply thread after each batch while there are watchers. It must not block.
  package func onChange(_ body: (@Sendable () -> Void)?) { listener.set(body) }

  package func withBuffer<Value: Sendable>(_ body: (inout ChangeBuffer) -> Value) -> Value {
    buffer.withLock { body(&$0) }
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
        if let change = AppliedChange(entry.command, outcome, at: entry.id.index) {
          buffer.append(change)
        } else if case .dropKeyspace(let name, _) = entry.command,
          store.drops.refusal(ofPushTo: name, since: previous) != nil
        {
          buffer.drop(name, at: entry.id.index)
        }
      }
      return true
    }
    if isWatched { listener.current?() }
  }
}
