import Synchronization

/// Keeps the most recently used values, up to a total size.
package final class RecentCache<Key: Hashable & Sendable, Value: Sendable>: Sendable {
  private struct State {
    let capacity: Int
    var entries: [Key: (value: Value, bytes: Int, lastUse: UInt64)] = [:]
    var bytes = 0
    var clock: UInt64 = 0
  }

  private let state: Mutex<State>

  init(bytes: Int) { state = Mutex(State(capacity: bytes)) }

  /// Sets the size. A change of size empties the cache.
  func resize(bytes: Int) {
    state.withLock { state in
      if state.capacity != bytes { state = State(capacity: bytes) }
    }
  }

  package func value(for key: Key) -> Value? {
    state.withLock { state in
      guard let position = state.entries.index(forKey: key) else { return nil }
      state.clock += 1
      state.entries.values[position].lastUse = state.clock
      return state.entries.values[position].value
    }
  }

  func insert(_ value: Value, bytes: Int, for key: Key) {
    // Tiny values count for more, which bounds their number.
    let bytes = max(bytes, 1 << 10)
    state.withLock { state in
      state.clock += 1
      state.bytes += bytes - (state.entries.updateValue((value, bytes, state.clock), forKey: key)?.bytes ?? 0)
      guard state.bytes > state.capacity else { return }
      // Freeing an eighth at once spreads the cost of sorting over many insertions.
      for (key, entry) in state.entries.sorted(by: { $0.value.lastUse < $1.value.lastUse }) {
        guard state.bytes > state.capacity - state.capacity / 8 else { break }
        state.entries[key] = nil
        state.bytes -= entry.bytes
      }
    }
  }
}
