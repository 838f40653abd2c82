import StreamDiffCore
import StreamDiffWire
import Testing

/// Refused reports in the answer to `Rollout.Collect`.
@Suite struct ReportRefusalTests {
  private func pages(withReports: Bool) -> [CollectResponse] {
    var page = CollectResponse()
    guard withReports else { return [page] }
    page.keyspace = "default"
    page.reports = [HeldReport(MachineReport(name: "m"), from: .anonymous, age: .zero)]
    return [page, page]
  }

  @Test(
    "A member learns the refused keyspaces",
    arguments: [[], ["default"], ["a", "b"]] as [[String]], [false, true])
  func roundTrip(names: [String], withReports: Bool) throws {
    for concernsAll in [false, true] {
      var sent = ReportRefusals()
      sent.keyspaces = Set(names.compactMap { KeyspaceName($0) })
      sent.concernsAll = concernsAll
      let answer: [CollectResponse] = sent.marking(pages(withReports: withReports))
      var received = ReportRefusals()
      for page in answer { received.add(try CollectResponse(decoding: page.encode())) }
      #expect(received == sent)
      let isAnyRefused: Bool = concernsAll || !names.isEmpty
      #expect(answer.last?.isRefusing == isAnyRefused)
    }
  }
}
