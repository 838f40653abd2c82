import StreamDiffCore
import Synchronization

/// Keeps the rounds of a pull from copying the content of a running push.
///
/// A watch does not report the end of a push, which changes no entry, so the waiter asks the server.
final class PushWaiter: Sendable {
  private static let whileRunning = Backoff(from: .milliseconds(50), to: .milliseconds(500))
  /// A mark that outlasts the wait may stay for days.
  private static let afterLimit = Backoff(from: .milliseconds(100), to: .seconds(5))
  /// Shorter waits are usual, and are not reported.
  private static let silentTime = Duration.seconds(1)

  private let client: StreamDiffClient
  private let keyspace: KeyspaceName
  private let warn: @Sendable (String) -> Void
  private let wait: Mutex<PushWait>
  private let start = ContinuousClock.now

  init(
    _ client: StreamDiffClient, _ keyspace: KeyspaceName, limit: Duration,
    warn: @escaping @Sendable (String) -> Void
  ) {
    self.client = client
    self.keyspace = keyspace
    self.warn = warn
    wait = Mutex(PushWait(limit: limit))
  }

  /// Runs `body`, and starts it again later if the view that it would copy has an unfinished push.
  func run<Value>(_ handshake: Handshake, _ body: (Handshake) async throws -> Value) async throws -> Value {
    while true {
      let outcome = try await handshake.refusing(where: { self.postpones($0.pushState) }, body)
      if case .success(let result) = outcome {
        wait.withLock { $0.roundEnded() }
        return result
      }
      try await waitForPush()
    }
  }

  /// Returns when the keyspace has no unfinished push, or when the server cannot tell.
  func waitUntilFinished() async throws {
    var backoff = Self.afterLimit
    // The watch reports an outage.
    repeat { try await backoff.wait() } while (try? await state())?.isUnfinished ?? true
  }

  private func waitForPush() async throws {
    var backoff = Self.whileRunning
    var warningTime: ContinuousClock.Instant? = .now + Self.silentTime
    repeat {
      if let time = warningTime, time <= .now {
        warningTime = nil
        let limit = TimeSpan(wait.withLock { $0.limit })
        warn("keyspace \(keyspace) has an unfinished push: waiting for up to \(limit)")
      }
      try await backoff.wait()
    } while postpones(try await state())
  }

  private func postpones(_ state: PushState) -> Bool {
    wait.withLock { $0.postpones(state, now: start.duration(to: .now)) }
  }

  private func state() async throws -> PushState {
    try await client.greeting(for: keyspace, kind: nil)?.pushState ?? .unknown
  }
}
