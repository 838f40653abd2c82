import StreamDiffCore
import StreamDiffTransport

/// Counts the changes of each keyspace's reports, so that a query can wait for the next one.
///
/// Keyspaces share a fixed number of counters, so a wait may end early. The counters start at random, so the revision of
/// another member or of an earlier process ends a wait at once.
final class ReportRevisions: Sendable {
  private static let count: Int = 256

  private let counters: [AsyncCondition<UInt64>] = (0..<count).map { _ in
    AsyncCondition(.random(in: 1...(1 << 62)))
  }

  func current(in keyspace: KeyspaceName) -> UInt64 { counter(of: keyspace).withLock { $0 } }

  /// Changes with the revision of any keyspace.
  var total: UInt64 { counters.reduce(0) { sum, counter in sum &+ counter.withLock { $0 } } }

  func advance(in keyspace: KeyspaceName) { counter(of: keyspace).update { $0 += 1 } }

  /// Returns when the keyspace has another revision, or after `timeout`.
  func wait(in keyspace: KeyspaceName, after revision: UInt64, timeout: Duration) async throws {
    try await withDeadline(.now + timeout) { [counter = counter(of: keyspace)] in
      try await counter.waitUnlessCancelled { $0 == revision ? nil : () }
    }
  }

  private func counter(of keyspace: KeyspaceName) -> AsyncCondition<UInt64> {
    counters[keyspace.hashValue & (Self.count - 1)]
  }
}
