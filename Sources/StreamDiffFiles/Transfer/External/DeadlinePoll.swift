import StreamDiffCore
import Synchronization

/// Notices that a keyspace's deadlines have changed. A watch does not report a change of a deadline alone.
final class DeadlinePoll: Sendable {
  private static let period = Duration.milliseconds(500)

  private let client: StreamDiffClient
  private let keyspace: KeyspaceName
  private let known = Mutex<DeadlineSummary?>(nil)

  init(_ client: StreamDiffClient, _ keyspace: KeyspaceName) {
    self.client = client
    self.keyspace = keyspace
  }

  /// Calls `onChange` after each change, until the task is cancelled.
  func run(onChange: () -> Void) async throws {
    while true {
      try await Task.sleep(for: Self.period)
      if await refresh() { onChange() }
    }
  }

  /// Call it before a round too, so that the changes which that round copies cause no other.
  /// - Returns: whether the deadlines differ from those of the last call. The watch and the rounds report outages.
  @discardableResult
  func refresh() async -> Bool {
    guard let hello = try? await client.greeting(for: keyspace, kind: .plain) else { return false }
    let current = hello.deadlines
    return known.withLock { exchange(&$0, with: current) } != current
  }
}
