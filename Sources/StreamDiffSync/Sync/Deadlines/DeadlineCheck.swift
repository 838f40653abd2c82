import StreamDiffCore
import Synchronization

/// Records whether the keyspace that the sessions of one task read or write has deadlines, and can stop those sessions
/// before any content travels.
final class DeadlineCheck: Sendable {
  private struct Refusal: Error {}

  /// The checks of this task.
  @TaskLocal private static var current: [DeadlineCheck] = []

  private let refuses: Bool
  private let last = Mutex(0)

  /// - Parameter refuses: ends a session that finds deadlines.
  init(refuses: Bool = false) { self.refuses = refuses }

  /// How many keys with deadlines the last session found when it began.
  var count: Int { last.withLock { $0 } }

  func run<Value>(_ body: () async throws -> Value) async rethrows -> Value {
    try await Self.$current.withValue(Self.current + [self], operation: body)
  }

  static func receive(_ hello: Hello) throws {
    guard !hello.keyspace.isHidden else { return }
    for check in current { check.last.withLock { $0 = hello.deadlines?.count ?? 0 } }
    if hello.deadlines != nil, current.contains(where: \.refuses) { throw Refusal() }
  }
}
