import StreamDiffCore
import StreamDiffTransport
import Testing

@Suite("withDeadline")
struct DeadlineTests {
  private static let hour = Duration.seconds(3600)

  @Test("the result or the error of the body is passed on without waiting for the deadline")
  func inTime() async throws {
    struct Fault: Error {}
    let value = try await withDeadline(.now + Self.hour) { 7 }
    #expect(value == 7)
    await #expect(throws: Fault.self) {
      _ = try await withDeadline(.now + Self.hour) { () throws -> Int in throw Fault() }
    }
  }

  @Test("the body is cancelled at the deadline, and has ended when the call returns")
  func late() async throws {
    let ended = Count()
    let value: Int? = try await withDeadline(.now) {
      defer { ended.add(1) }
      try await Task.sleep(for: Self.hour)
      return 7
    }
    #expect(value == nil && ended.value == 1)
  }

  @Test("a cancelled caller gets an error, which it cannot mistake for a timeout")
  func cancelled() async {
    let task = Task { try await withDeadline(.now + Self.hour) { try await Task.sleep(for: Self.hour) } }
    task.cancel()
    await #expect(throws: CancellationError.self) { _ = try await task.value }
  }
}
