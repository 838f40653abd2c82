import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct FirstFrontierTests {
  @Test(
    "a receiver whose root is no leaf sends the first frontier with its hello, and the result is the same",
    arguments: [(0, 0), (MerkleTree.leafCapacity, 0), (MerkleTree.leafCapacity + 1, 1), (3000, 1)],
    [false, true])
  func savesOneRequest(sizes: (entries: Int, saved: Int), compareOnly: Bool) throws {
    let source = Content.numbered(0..<sizes.entries + 3) { [UInt8($0 % 97 == 0 ? 1 : 0)] }
    let target = Content.numbered(0..<sizes.entries) { _ in [0] }
    let pumps = try [false, true].map { greetsFirst in
      let pump = try SyncPump(
        from: source, to: target, seed: 1, compareOnly: compareOnly, greetsFirst: greetsFirst)
      try pump.run()
      return pump
    }
    #expect(pumps[0].toReceiver.expands - pumps[1].toReceiver.expands == sizes.saved)
    #expect(pumps[0].planned == pumps[1].planned && !pumps[1].planned.isEmpty)
    #expect(compareOnly || pumps[1].target.tree.root == source.tree.root)
  }

  @Test("a frontier that the sender has not asked for is a violation")
  func unrequested() throws {
    let pump = try SyncPump(
      from: Content.numbered(0..<200) { _ in [1] }, to: Content.numbered(0..<200) { _ in [0] }, seed: 1)
    pump.tamper = { role, message in
      guard role == .receiver, case .hello(var hello) = message else { return message }
      hello.expandsRoot = true
      return .hello(hello)
    }
    #expect(throws: SyncProtocolError.self) { try pump.run() }
  }
}
