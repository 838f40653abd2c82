/// Runs the operations at once. When one of them ends, cancels the others and waits for them.
/// - Returns: the result of the first to end.
/// - Throws: its error.
package func race<Value: Sendable>(_ operations: (@Sendable () async throws -> Value)...) async throws
  -> Value
{
  try await race(among: operations)
}

package func race<Value: Sendable>(among operations: [@Sendable () async throws -> Value]) async throws
  -> Value
{
  try await withThrowingTaskGroup(of: Value.self) { group in
    defer { group.cancelAll() }
    for operation in operations { group.addTask { try await operation() } }
    guard let first = try await group.next() else { throw CancellationError() }
    return first
  }
}
