import NIOCore
import StreamDiffWire
import Synchronization

/// `grpc.health.v1.Health`: whether the server, and each of its services, can be used.
public final class HealthService: Sendable {
  private struct State {
    var statuses: [String: HealthCheckResponse.ServingStatus]
    var watchers: [UInt64: AsyncStream<HealthCheckResponse.ServingStatus>.Continuation] = [:]
    var watched: [UInt64: String] = [:]
    var lastWatcher: UInt64 = 0
  }

  private let state: Mutex<State>

  /// - Parameter services: full names. Each is SERVING, and so is the server itself (""), until `set` changes that.
  public init(services: [String]) {
    state = Mutex(State(statuses: Dictionary(uniqueKeysWithValues: ([""] + services).map { ($0, .serving) })))
  }

  /// - Parameter service: `nil` changes all of them.
  public func set(_ service: String? = nil, isServing: Bool) {
    let status: HealthCheckResponse.ServingStatus = isServing ? .serving : .notServing
    state.withLock { state in
      for name in service.map({ [$0] }) ?? Array(state.statuses.keys) {
        state.statuses[name] = status
        for (watcher, watched) in state.watched where watched == name {
          state.watchers[watcher]?.yield(status)
        }
      }
    }
  }

  /// - Parameter refresh: brings the statuses up to date before each check. Must not block.
  package func router(refresh: @escaping @Sendable () -> Void = {}) -> RPCRouter {
    RPCRouter([
      "/grpc.health.v1.Health/Check": .unary { call in
        refresh()
        self.check(call)
      },
      "/grpc.health.v1.Health/Watch": .eventLoopStream { try await self.watch($0) },
    ])
  }

  private func check(_ call: UnaryCall) {
    do throws(WireError) {
      let service = try HealthCheckRequest(decoding: call.request).service
      guard let status = state.withLock({ $0.statuses[service] }) else {
        return call.fail(GRPCStatus(.notFound, "no service \(service)"))
      }
      call.respond(HealthCheckResponse(status: status).encode())
    } catch {
      call.fail(GRPCStatus(error))
    }
  }

  /// Sends the status now and after each change, until the client goes or the server drains: UNAVAILABLE has a client
  /// look for another server, while UNIMPLEMENTED would mean that this one cannot be watched.
  private func watch(_ call: ServerStream) async throws {
    guard let request = try await call.next() else {
      throw GRPCStatus(.invalidArgument, "Watch takes one message")
    }
    let service: String
    do throws(WireError) {
      service = try HealthCheckRequest(decoding: request).service
    } catch {
      throw GRPCStatus(error)
    }
    let (changes, watcher) = begin(service)
    defer { end(watcher) }
    // A status that was set before the drain is still sent.
    let drain = Task {
      try await call.untilDraining()
      end(watcher)
    }
    defer { drain.cancel() }
    var last: HealthCheckResponse.ServingStatus?
    for await status in changes where status != last {
      try await call.send(HealthCheckResponse(status: status).encode())
      last = status
    }
    try Task.checkCancellation()
    throw ServerStream.shuttingDown
  }

  /// A slow watcher keeps the newest status only.
  private func begin(_ service: String) -> (AsyncStream<HealthCheckResponse.ServingStatus>, UInt64) {
    let (changes, continuation) = AsyncStream.makeStream(
      of: HealthCheckResponse.ServingStatus.self, bufferingPolicy: .bufferingNewest(1))
    let watcher = state.withLock { state in
      state.lastWatcher += 1
      state.watchers[state.lastWatcher] = continuation
      state.watched[state.lastWatcher] = service
      continuation.yield(state.statuses[service] ?? .serviceUnknown)
      return state.lastWatcher
    }
    return (changes, watcher)
  }

  private func end(_ watcher: UInt64) {
    let changes = state.withLock { state in
      state.watched[watcher] = nil
      return state.watchers.removeValue(forKey: watcher)
    }
    changes?.finish()
  }
}
