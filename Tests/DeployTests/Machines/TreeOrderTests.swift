import StreamDiffCore
import Testing
import StreamDiffDeploy

@Suite struct TreeOrderTests {
  @Test("the stored text keeps its meaning") func fixture() {
    let order = TreeOrder(text: "2 4 3")
    #expect([1, 2, 3, 4, 5, 6].sorted(by: order.precedes) == [6, 5, 2, 4, 3, 1])
    #expect([6, 5, 2].map(order.predecessor) == [5, 2, 4])
    #expect(TreeOrder(text: "").reusing(2, among: [2, 3, 4]) == order)
  }

  @Test("damaged text gives the order of the serial numbers", arguments: ["", "2 x", "-1 2", "99999999999"])
  func damage(text: String) {
    #expect([1, 2, 3].sorted(by: TreeOrder(text: text).precedes) == [3, 2, 1])
  }

  @Test(
    "releases, rollbacks and pruning keep the order of use, and repeat no number",
    arguments: 0..<20 as Range<UInt64>)
  func history(seed: UInt64) {
    var random = SplitMix64(seed: seed)
    var (order, used, built): (TreeOrder, [UInt32], UInt32) = (TreeOrder(text: ""), [], 0)
    for _ in 0..<200 {
      let former = used.first
      if let kept = used.dropFirst().randomElement(using: &random), Bool.random(using: &random) {
        order = TreeOrder(text: order.reusing(kept, among: used.sorted()).text)
        used = [kept] + used.filter { $0 != kept }
      } else {
        built += 1
        #expect(order.nextSerial(among: used) == built)
        used.insert(built, at: 0)
      }
      #expect(used.sorted().sorted(by: order.precedes) == used)
      #expect(former == nil || order.predecessor(of: used[0]) == former)
      used = Array(used.prefix(.random(in: 1...6, using: &random)))
    }
  }
}
