import StreamDiffCore
import Testing

@Suite struct ThreadBudgetTests {
  @Test(
    "the width is the least of processors, quota, memory and cap",
    arguments: [
      (384, nil, 1 << 20, 8), (3, nil, 1 << 20, 3), (64, 1.5, 1 << 20, 2), (64, 0.1, 1 << 20, 1),
      (16, nil, 128, 2),
      (16, nil, 32, 2), (1, nil, 32, 1), (16, 1e30, 256, 4),
    ] as [(Int, Double?, Int, Int)])
  func width(processors: Int, quota: Double?, mebibytes: Int, expected: Int) {
    let budget = ThreadBudget(
      processors: processors, quota: quota, memoryBytes: mebibytes << 20, descriptors: 1024)
    #expect(budget.width(upTo: ThreadBudget.clientCap) == expected)
  }

  @Test("event loops leave most descriptors to the work")
  func loops() {
    var budget = ThreadBudget(processors: 384, quota: nil, memoryBytes: 1 << 40, descriptors: 1024)
    #expect(budget.eventLoops(isServer: true) == 32 && budget.eventLoops(isServer: false) == 2)
    budget.descriptors = 20
    #expect(budget.eventLoops(isServer: true) == 1)
  }

  @Test(
    "a quota is read from either version of control groups",
    arguments: [("150000 100000", 1.5), ("max 100000", nil), ("-1 100000", nil), ("", nil), ("1 0", nil)]
      as [(String, Double?)])
  func quota(text: String, expected: Double?) { #expect(ThreadBudget.quota(in: text[...]) == expected) }

  @Test(
    "each controller has its own control groups",
    arguments: [
      ("memory", ["", "/system.slice", "/system.slice/web.service"]), ("cpu", ["", "/pod:cri:1"]),
      ("", ["", "/unified"]), ("pids", [""]), ("blkio", [""]),
    ] as [(String, [String])])
  func groups(controller: String, expected: [String]) {
    let lines: [Substring] = [
      "6:cpuset:/other", "5:pids:/", "4:memory:/system.slice/web.service", "3:cpuacct,cpu:/pod:cri:1",
      "damaged",
      "0::/unified",
    ]
    #expect(ThreadBudget.groups(of: controller[...], in: lines) == expected)
  }
}
