import DequeModule
import StreamDiffCore
import StreamDiffTransport

/// The changed keys that a feed has not read yet, oldest first.
package final class ChangeQueue: Sendable {
  /// The approximate memory of a queued key beyond its bytes.
  private static let overheadBytes = 96

  private struct Change {
    let key: [UInt8]
    let time: ContinuousClock.Instant
    /// Set when the change is taken.
    var revision: Int64 = 0
  }

  private struct State {
    var changes: Deque<Change> = []
    /// The revision of each key's newest event.
    var keys: [[UInt8]: Int64] = [:]
    var bytes = 0
    var revision: Int64 = 0
    var failure: StoreError?

    /// - Returns: whether the key is new.
    mutating func insert(_ key: [UInt8], at revision: Int64) -> Bool {
      if let known = keys.updateValue(revision, forKey: key) {
        if known > revision { keys[key] = known }
        return false
      }
      bytes += key.count + ChangeQueue.overheadBytes
      return true
    }
  }

  private let state = AsyncCondition(State())
  private let maximumBytes: Int

  /// - Parameter maximumBytes: a queue that needs more memory fails with a gap.
  package init(maximumBytes: Int = 128 << 20) { self.maximumBytes = maximumBytes }

  package var count: Int { state.withLock { $0.changes.count } }
  /// The store's revision up to which all changes have been added.
  var revision: Int64 { state.withLock { $0.revision } }
  var lag: Duration { state.withLock { $0.changes.first?.time.duration(to: .now) ?? .zero } }

  /// For a store without revisions.
  package func add(_ keys: [[UInt8]]) { add(keys.map { (key: $0, revision: 0) }, through: 0) }

  /// - Parameter revision: the store's revision up to which all changes have now been added.
  func add(_ events: [(key: [UInt8], revision: Int64)], through revision: Int64) {
    let now = ContinuousClock.now
    state.update { state in
      guard state.failure == nil else { return }
      for event in events where state.insert(event.key, at: event.revision) {
        state.changes.append(Change(key: event.key, time: now))
      }
      state.revision = max(state.revision, revision)
      if state.bytes > maximumBytes {
        state = State(failure: StoreError(.gap, "keys change in the store faster than they can be copied"))
      }
    }
  }

  func fail(_ error: StoreError) { state.update { $0 = State(failure: $0.failure ?? error) } }

  func check() throws { if let failure = state.withLock({ $0.failure }) { throw failure } }

  /// Removes keys before they are read, so that a change during the read queues its key again.
  /// - Parameter read: returns the records of the first keys. The others stay at the front, as all do after an error.
  package func take(
    atMost limit: Int, read: ([[UInt8]]) async throws -> [StoreRecord]
  ) async throws -> [StoreRecord] {
    let taken = state.withLock { state in
      var taken = Array(state.changes.prefix(limit))
      state.changes.removeFirst(taken.count)
      for (position, change) in taken.enumerated() {
        taken[position].revision = state.keys.removeValue(forKey: change.key) ?? 0
        state.bytes -= change.key.count + Self.overheadBytes
      }
      return taken
    }
    var records: [StoreRecord] = []
    defer { putBack(taken.dropFirst(records.count)) }
    if !taken.isEmpty { records = try await read(taken.map(\.key)) }
    try check()
    for position in records.indices { records[position].eventRevision = taken[position].revision }
    return records
  }

  func wait(atMost timeout: Duration) async { _ = await wait(timeout) { !$0.changes.isEmpty } }

  func wait(for revision: Int64, atMost timeout: Duration) async throws {
    let hasArrived = await wait(timeout) { $0.revision >= revision }
    try check()
    guard hasArrived else {
      throw StoreError(.unavailable, "the store's change feed did not catch up in time")
    }
  }

  private func putBack(_ changes: ArraySlice<Change>) {
    guard !changes.isEmpty else { return }
    state.update { state in
      guard state.failure == nil else { return }
      let repeated = Set(changes.filter { !state.insert($0.key, at: $0.revision) }.map(\.key))
      if !repeated.isEmpty { state.changes.removeAll { repeated.contains($0.key) } }
      state.changes.prepend(contentsOf: changes)
    }
  }

  /// - Returns: `false` after the timeout or a cancellation.
  private func wait(_ timeout: Duration, until condition: @escaping @Sendable (State) -> Bool) async -> Bool {
    if state.withLock({ condition($0) }) { return true }
    let isMet = try? await withDeadline(.now + timeout) { [state] in
      try await state.waitUnlessCancelled { $0.failure != nil || condition($0) ? true : nil }
    }
    return isMet ?? false
  }
}
