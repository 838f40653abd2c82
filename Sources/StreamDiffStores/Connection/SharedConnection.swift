import StreamDiffCore
import Synchronization

/// A connection that closes when its last user releases it.
protocol StoreConnection: AnyObject, Sendable {
  var isUsable: Bool { get }
}

/// A result that tasks wait for. The first one that is set stays.
struct PendingResult<Value: Sendable>: Sendable {
  private let state = AsyncCondition<Result<Value, any Error>?>(nil)

  var result: Result<Value, any Error>? { state.withLock { $0 } }

  func finish(_ result: Result<Value, any Error>) { state.update { $0 = $0 ?? result } }

  func value() async throws -> Value {
    let result: Result<Value, any Error>
    do { result = try await state.waitUnlessCancelled { $0 } } catch { throw StoreError.cancelled }
    return try result.get()
  }
}

/// One connection for many tasks, opened on demand. A cancelled task does not end the attempt that others wait for.
final class SharedConnection<Connection: StoreConnection>: Sendable {
  private struct State {
    var attempt: PendingResult<Connection>?
    var isClosed = false
  }

  private let state = Mutex(State())

  func get(connect: @escaping @Sendable () async throws -> Connection) async throws -> Connection {
    guard !Task.isCancelled else { throw StoreError.cancelled }
    let attempt = try state.withLock { state in
      guard !state.isClosed else { throw StoreError.closed }
      if let attempt = state.attempt {
        guard let result = attempt.result else { return attempt }
        if case .success(let connection) = result, connection.isUsable { return attempt }
      }
      let attempt = PendingResult<Connection>()
      state.attempt = attempt
      Task {
        do { attempt.finish(.success(try await connect())) } catch { attempt.finish(.failure(error)) }
      }
      return attempt
    }
    return try await attempt.value()
  }

  func close() { state.withLock { $0 = State(isClosed: true) } }
}

extension Array where Element: Sendable {
  /// Runs `body` for up to `width` elements at a time, and returns the results in order.
  ///
  /// A failure starts no more calls and cancels none. An unknown outcome takes precedence over other errors.
  func concurrentMap<Value: Sendable>(
    width: Int = 16, _ body: @escaping @Sendable (Element) async throws -> Value
  ) async throws -> [Value] {
    if count == 1 { return [try await body(self[0])] }
    return try await withThrowingTaskGroup(of: (Int, Value).self) { group in
      var values: [Value?] = map { _ in nil }
      var failure: (any Error)?
      var waiting = indices.dropFirst(width)
      for index in indices.prefix(width) { group.addTask { (index, try await body(self[index])) } }
      while let result = await group.nextResult() {
        switch result {
        case .success(let (index, value)): values[index] = value
        case .failure(let error):
          if failure == nil || (error as? StoreError)?.code == .unknownOutcome { failure = error }
        }
        if failure == nil, let index = waiting.popFirst() {
          group.addTask { (index, try await body(self[index])) }
        }
      }
      if let failure { throw failure }
      return values.compactMap { $0 }
    }
  }

  /// Splits the elements into runs of at most `count` and, unless one element is larger, at most `bytes`.
  func batches(count: Int, bytes: Int = .max, size: (Element) -> Int = { _ in 0 }) -> [[Element]] {
    var batches: [[Element]] = []
    var total = 0
    for element in self {
      if batches.isEmpty || batches[batches.count - 1].count == count || total + size(element) > bytes {
        batches.append([])
        total = 0
      }
      batches[batches.count - 1].append(element)
      total += size(element)
    }
    return batches
  }
}
