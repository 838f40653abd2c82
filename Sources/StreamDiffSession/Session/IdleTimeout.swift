import NIOCore
package import StreamDiffTransport
package import StreamDiffWire
import Synchronization

/// Ends a call on which nothing has happened for too long. A server's call holds a view or buffers; behind a client's
/// waits a person. Keepalive does not see it: the connection itself is alive.
package final class IdleTimeout: Sendable {
  /// How long a server may say nothing: longer than it takes over anything but a disk that does not answer.
  package static let serverSilence = Duration.seconds(60)

  private let last: Atomic<UInt64>
  private let endings: AsyncStream<any Error>
  private let input: AsyncStream<any Error>.Continuation

  package init() {
    last = Atomic(NIODeadline.now().uptimeNanoseconds)
    (endings, input) = AsyncStream.makeStream(bufferingPolicy: .bufferingOldest(1))
  }

  /// Begins the time anew: a message was sent or received.
  package func touch() { last.store(NIODeadline.now().uptimeNanoseconds, ordering: .relaxed) }

  /// Time since the last message.
  package var idle: Duration {
    let now = NIODeadline.now().uptimeNanoseconds
    return .nanoseconds(now - min(now, last.load(ordering: .relaxed)))
  }

  /// A call that waits for the server's own rate limit is not idle.
  private func untilIdle(for limit: Duration, on stream: ServerStream) async throws {
    var remaining: Duration { limit - min(idle, stream.timeSinceGoverned) }
    while remaining > .zero { try await Task.sleep(for: remaining) }
  }

  // MARK: A server's call

  /// Makes `run` throw `reason`.
  package func end(_ reason: any Error) { input.yield(reason) }

  /// Runs `body`, and cancels it when nothing was touched for `limit`, or when `end` is called. While the server
  /// drains, the limit is `SessionLimits.idleGrace`: a call that makes progress runs to its end.
  /// - Throws: `timeout`, the reason given to `end`, that the server shuts down, or what `body` throws.
  package func run(
    limit: Duration, timeout: GRPCStatus, on stream: ServerStream,
    _ body: @escaping @Sendable () async throws -> Void
  ) async throws {
    let endWhenIdle: @Sendable () -> Void = {
      Task {
        try? await self.untilIdle(for: SessionLimits.idleGrace, on: stream)
        self.end(ServerStream.shuttingDown)
      }
    }
    try await stream.whenDraining(endWhenIdle) {
      try await withThrowingTaskGroup(of: Void.self) { group in
        defer { group.cancelAll() }
        group.addTask { try await body() }
        group.addTask {
          try await self.untilIdle(for: limit, on: stream)
          throw timeout
        }
        group.addTask {
          for await reason in self.endings { throw reason }
          throw CancellationError()
        }
        try await group.next()
      }
    }
  }

  // MARK: A client's call

  /// Runs `body`, which uses `stream`, and cancels the call when the server has said nothing for `serverSilence`.
  ///
  /// - Parameters:
  ///   - progress: any number that changes while there is progress.
  ///   - isBusy: whether this side has work to do, and the server waits for it.
  /// - Throws: what `body` throws, or DEADLINE_EXCEEDED.
  package static func run<Value>(
    on stream: ClientStream, progress: @escaping @Sendable () -> UInt64 = { 0 },
    isBusy: @escaping @Sendable () -> Bool = { false }, _ body: () async throws -> Value
  ) async throws -> Value {
    let watcher = Task {
      let timeout = IdleTimeout()
      var last = (work: progress(), reads: stream.partialReads)
      while timeout.idle < serverSilence {
        try await Task.sleep(for: serverSilence / 60)
        let now = (work: progress(), reads: stream.partialReads)
        if now != last || isBusy() { timeout.touch() }
        last = now
      }
      stream.cancel()
    }
    defer { watcher.cancel() }
    do {
      return try await body()
    } catch {
      watcher.cancel()
      // It ends without an error only where it has cancelled the call.
      guard case .success = await watcher.result else { throw error }
      throw RPCError(
        .deadlineExceeded, "the server accepts connections and has said nothing for \(serverSilence)")
    }
  }
}
