package import StreamDiffCore
import Synchronization

/// Records what the server reports about unfinished pushes to the sessions of one task, and can stop those sessions.
///
/// The report is in the server's hello. It describes the view that the session reads, and precedes all content.
package final class PushStateCheck: Sendable {
  /// Ends a session whose content the check has refused.
  private struct Refusal: Error, CustomStringConvertible {
    let keyspace: KeyspaceName
    var description: String { PushState.warning(about: keyspace) }
  }

  /// The checks of this task, the outermost first.
  @TaskLocal private static var current: [PushStateCheck] = []

  private let refuses: @Sendable (PushState) -> Bool
  private let last = Mutex((state: PushState.unknown, isRefused: false))

  package init(refusing refuses: @escaping @Sendable (PushState) -> Bool = { _ in false }) {
    self.refuses = refuses
  }

  /// The state that the last session found.
  package var state: PushState { last.withLock { $0.state } }
  /// Whether this check has stopped the last session.
  package var hasRefused: Bool { last.withLock { $0.isRefused } }

  package func run<Value>(_ body: () async throws -> Value) async rethrows -> Value {
    try await Self.$current.withValue(Self.current + [self], operation: body)
  }

  static func receive(_ hello: Hello) throws {
    for check in current {
      let isRefused = check.refuses(hello.pushState)
      check.last.withLock { $0 = (hello.pushState, isRefused) }
      if isRefused { throw Refusal(keyspace: hello.keyspace) }
    }
  }
}

extension PushState {
  package static func warning(about keyspace: KeyspaceName) -> String {
    "keyspace \(keyspace) has an unfinished push, so its files may be from two versions until a push completes"
  }
}
