import DequeModule
import StreamDiffCore

/// Uploads immutable objects in parallel while the caller produces more. See `withUploads`.
package final class ObjectUploader: Sendable {
  fileprivate struct State {
    var waiting: Deque<(name: String, bytes: [UInt8])> = []
    /// Objects that wait or are in flight.
    var pending = 0
    var inFlight = 0
    var failure: (any Error)?
    var isClosed = false
  }

  fileprivate let state = AsyncCondition(State())

  /// Starts an upload, after waiting until fewer than `StorageLimits.parallelUploads` are in flight.
  /// - Throws: the failure of an earlier upload.
  package func add(_ name: String, _ bytes: [UInt8]) async throws {
    try await state.waitUnlessCancelled { state -> Result<Void, any Error>? in
      precondition(!state.isClosed, "\(name) was added after the uploads ended")
      if let failure = state.failure { return .failure(failure) }
      guard state.pending < StorageLimits.parallelUploads else { return nil }
      state.pending += 1
      state.waiting.append((name, bytes))
      return .success(())
    }.get()
  }

  /// Waits until every object that was added is durable.
  package func flush() async throws {
    try await state.waitUnlessCancelled { state -> Result<Void, any Error>? in
      if let failure = state.failure { return .failure(failure) }
      return state.pending == 0 ? .success(()) : nil
    }.get()
  }

  /// Uploads one object at a time until the task is cancelled or an upload fails.
  fileprivate func work(_ store: any ObjectStore, progress: (@Sendable (Int) -> Void)?) async {
    do {
      while true {
        let (name, bytes) = try await state.waitUnlessCancelled { state -> (String, [UInt8])? in
          guard state.failure == nil, let object = state.waiting.popFirst() else { return nil }
          state.inFlight += 1
          return object
        }
        defer { state.update { $0.inFlight -= 1 } }
        try await store.put(name, bytes)
        progress?(bytes.count)
        state.update { $0.pending -= 1 }
      }
    } catch {
      state.update { $0.failure = $0.failure ?? error }
    }
  }
}

extension ObjectStoreError {
  /// Whether the storage may accept no more objects until some are deleted. Some report a quota as a missing right.
  var refusesUpload: Bool { isFull || code == .denied }
}

/// Runs `body` with an uploader, and returns when all of its objects are durable. No upload outlives the call.
/// - Parameter progress: receives the size of each object when it is stored.
package func withUploads<Value>(
  to store: any ObjectStore, progress: (@Sendable (Int) -> Void)? = nil,
  isolation: isolated (any Actor)? = #isolation, _ body: (ObjectUploader) async throws -> Value
) async throws -> Value {
  let uploader = ObjectUploader()
  defer { uploader.state.withLock { $0.isClosed = true } }
  return try await withThrowingTaskGroup(of: Void.self) { group in
    defer { group.cancelAll() }
    for _ in 0..<StorageLimits.parallelUploads {
      group.addTask { await uploader.work(store, progress: progress) }
    }
    do {
      let value = try await body(uploader)
      try await uploader.flush()
      return value
    } catch let error as ObjectStoreError where error.refusesUpload {
      // The caller deletes its objects now. One whose request was cancelled could arrive after that.
      try await uploader.state.waitUnlessCancelled { $0.inFlight == 0 ? () : nil }
      throw error
    }
  }
}
