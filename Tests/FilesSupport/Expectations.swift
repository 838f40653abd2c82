import StreamDiffTransport
import StreamDiffWire
import Testing

/// A condition that did not become true in time.
struct Overdue: Error, CustomStringConvertible {
  let description: String
}

/// Waits for a condition that no event announces. A minute is longer than any machine needs: a test whose condition never
/// holds fails and names it, instead of running for ever.
func eventually(
  _ what: String, within limit: Duration = .seconds(200), _ condition: () async throws -> Bool
) async throws {
  let end = ContinuousClock.now + limit
  while !(try await condition()) {
    guard ContinuousClock.now < end else { throw Overdue(description: "after \(limit) not yet: \(what)") }
    try await Task.sleep(for: .milliseconds(2))
  }
}

/// Returns the code of the status that `body` fails with; `nil` when it does not fail.
func statusCode<R>(_ body: () async throws -> R) async -> GRPCStatusCode? {
  do {
    _ = try await body()
    return nil
  } catch let error as RPCError {
    return error.status.code
  } catch {
    return .unknown
  }
}

/// Expects `body` to fail with `code`. A function, because a closure within `#expect` may be mistaken for another of the
/// same test.
func expectStatus<R>(
  _ code: GRPCStatusCode?, sourceLocation: SourceLocation = #_sourceLocation, _ body: () async throws -> R
) async {
  let found = await statusCode(body)
  #expect(found == code, sourceLocation: sourceLocation)
}

/// Expects `body` to throw a `Failure`.
@discardableResult
func expectFailure<Failure: Error, R>(
  _ type: Failure.Type, sourceLocation: SourceLocation = #_sourceLocation, _ body: () async throws -> R
) async -> Failure? {
  do {
    _ = try await body()
    Issue.record("nothing was thrown", sourceLocation: sourceLocation)
  } catch let error as Failure {
    return error
  } catch {
    Issue.record("\(error) was thrown, not a \(type)", sourceLocation: sourceLocation)
  }
  return nil
}
