import Synchronization
import Testing
import StreamDiffSession

@Suite("tasks that prefer a read pool", .timeLimit(.minutes(1))) struct ReadPoolTests {
  private final class Flag: Sendable {
    let isSet = Atomic<Bool>(false)
  }

  @Test("one that never suspends lets the jobs of others run", arguments: [false, true])
  func fairness(isShort: Bool) async throws {
    let pool = ReadPool(threads: 1, queued: 1)
    defer { pool.stop() }
    let served = Flag()
    let (starts, start) = AsyncStream.makeStream(of: Void.self)
    let busy = Task(executorPreference: pool) {
      while !served.isSet.load(ordering: .relaxed) {
        try await pool.run { start.finish() }
      }
    }
    for await _ in starts {}
    let job: ReadPool.Job = { served.isSet.store(true, ordering: .relaxed) }
    if isShort { #expect(pool.submit(job)) } else { try await pool.run(job) }
    try await busy.value
  }

  @Test("a stopped pool runs no job of theirs") func stopped() async {
    let pool = ReadPool(threads: 1, queued: 0)
    pool.stop()
    let task = Task(executorPreference: pool) { try await pool.run { 1 } }
    await #expect(throws: CancellationError.self) { try await task.value }
  }
}
