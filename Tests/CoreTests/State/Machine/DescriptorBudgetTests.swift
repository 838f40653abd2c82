import StreamDiffCore
import Testing

@Suite struct DescriptorBudgetTests {
  @Test("the limit that a refusal names is enough, and half of it is not", arguments: [3, 20, 200, 3000])
  func requiredLimit(inUse: Int) {
    let limit = DescriptorBudget.requiredLimit(inUse: inUse)
    #expect((limit..<limit * 4).allSatisfy { DescriptorBudget(limit: $0, inUse: inUse) != nil })
    #expect(DescriptorBudget(limit: limit / 2, inUse: inUse) == nil)
  }

  @Test(
    "a database keeps between 64 and 512 tables open", arguments: [(64, 64), (1024, 192), (1 << 20, 512)])
  func tables(limit: Int, expected: Int) { #expect(DescriptorBudget.tableFiles(limit: limit) == expected) }
}
