import StreamDiffCore
import StreamDiffService
import Testing

@Suite struct BulkFlowTests {
  /// Time passes only while a task sleeps.
  private let clock = Shared(Duration.zero)

  private var time: SendGovernor.Time {
    SendGovernor.Time {
      clock.value
    } sleep: { until in
      try Task.checkCancellation()
      clock.change { $0 = max($0, until) }
    }
  }

  private func send(megabytes: Int, through flow: BulkFlow) async throws {
    for _ in 0..<megabytes * 20 { try await flow.wait(toSend: 50_000) }
  }

  @Test("the streams to clients share one limit, which leaves members alone") func sum() async throws {
    let server = SendGovernor(time: time)
    let clients = SendGovernor(within: server)
    clients.limitSum(to: ByteRate(bytesPerSecond: 1_000_000))
    try await send(megabytes: 5, through: BulkFlow(server))
    #expect(clock.value == .zero)
    try await withThrowingTaskGroup { group in
      for _ in 0..<3 { group.addTask { try await send(megabytes: 2, through: BulkFlow(clients)) } }
      try await group.waitForAll()
    }
    #expect(clock.value > .seconds(5.5))
    clients.limitSum(to: nil)
    let flow = BulkFlow(clients)
    try await send(megabytes: 5, through: flow)
    #expect(clients.rate == nil && server.sessions >= 1)
    withExtendedLifetime(flow) {}
  }

  @Test("a short answer takes no turn, and a long one obeys its own limit") func short() async throws {
    let governor = SendGovernor(time: time)
    let flow = BulkFlow(governor) { ByteRate(bytesPerSecond: 100_000) }
    try await flow.wait(toSend: BulkFlow.freeBytes)
    #expect(governor.sessions == 0)
    try await send(megabytes: 1, through: flow)
    #expect(clock.value >= .seconds(9.9))
  }
}
