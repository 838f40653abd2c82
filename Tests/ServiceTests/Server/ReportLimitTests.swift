import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Testing
@testable import FilesSupport

@Suite struct ReportLimitTests {
  private static func report(_ name: String, in keyspace: String, _ client: RPCClient) async throws {
    var report = MachineReport(name: name)
    (report.process, report.sequence, report.follows) = (1, 1, true)
    // However slow the test is, no follower becomes silent and gives way to a new one.
    report.interval = RolloutLimits.intervals.upperBound
    let _: ReportResponse = try await client.call("Rollout/Report", ReportRequest(keyspace: keyspace, report))
  }

  private func isRefusing(in keyspace: String, _ client: RPCClient) async throws -> Bool? {
    var query = RolloutQuery()
    query.limit = 0
    let answer: RolloutResponse = try await client.call(
      "Rollout/Status", RolloutRequest(keyspace: keyspace, query))
    return answer.summary?.members.first?.isRefusing
  }

  @Test("An identity at its limit makes only those lists incomplete for which it is refused")
  func scope() async throws {
    try await withServer { _, client in
      for keyspace in ["crowded", "quiet"] { try await client.put("k", "v", in: keyspace) }
      try await withThrowingTaskGroup(of: Void.self) { group in
        for first in 0..<32 {
          group.addTask {
            for number in stride(from: first, to: RolloutLimits.reportsPerIdentity, by: 32) {
              try await Self.report("m\(number)", in: "filled", client)
            }
          }
        }
        try await group.waitForAll()
      }
      await expectStatus(.resourceExhausted) { try await Self.report("new", in: "crowded", client) }
      let crowded: Bool? = try await isRefusing(in: "crowded", client)
      let quiet: Bool? = try await isRefusing(in: "quiet", client)
      #expect(crowded == true && quiet == false)
    }
  }
}
