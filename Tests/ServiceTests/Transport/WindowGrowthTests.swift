import NIOCore
import StreamDiffTransport
import StreamDiffWire
import Testing
@testable import FilesSupport

@Suite struct WindowGrowthTests {
  private static let window = 128 << 10

  private static func limits(budget: WindowBudget) -> RPCLimits {
    var limits = RPCLimits()
    limits.messageBytes = 32 << 10
    limits.streamWindow = window
    limits.connectionWindow = 2 * window
    limits.largestStreamWindow = 1 << 20
    limits.windowBudget = budget
    return limits
  }

  @Test(
    "behind a distant proxy a window grows, up to its maximum or the budget, and the end of the call frees it",
    arguments: [(300 << 10, 300 << 10), (8 << 20, (1 << 20) - window)])
  func grows(budgetBytes: Int, growth: Int) async throws {
    let budget = WindowBudget(bytes: budgetBytes)
    let (taken, stalled) = (Shared(0), Signal())
    let methods: [String: RPCHandler] = [
      "/test.Test/Take": .stream { call in
        while budget.grantedBytes < growth, let message = try await call.next() {
          taken.change { $0 += message.readableBytes }
        }
        stalled.give()
        try await Task.sleep(for: .seconds(3600))
      }
    ]
    try await withRPC(methods, limits: Self.limits(budget: budget)) { server, _ in
      let proxy = try await DelayingProxy.start(to: server.port, delay: .milliseconds(50))
      let client = try await RPCClient.connect(host: "127.0.0.1", port: proxy.port)
      let call = try await client.open("/test.Test/Take")
      let sending = Task { while true { try await call.send(pattern(16 << 10)) } }
      await stalled.wait()
      func held() -> Int { Int(server.counters().bytesReceived) - taken.value }
      try await eventually("a full window") { held() > (Self.window + growth) * 3 / 4 }
      _ = await status { _ = try await client.unary("/none/None", ByteBuffer()) }
      #expect(budget.grantedBytes == growth)
      #expect(held() < Self.window + growth + (96 << 10))
      call.cancel()
      _ = await sending.result
      try await eventually("a free budget") { budget.grantedBytes == 0 }
      await client.close()
      try await proxy.close()
    }
  }
}
