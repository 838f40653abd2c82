import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Routing of reads and leadership")
struct RoutingTests {
  private static let nodes = [1, 2, 3].map { NodeID($0) }

  /// Three voters with these latencies.
  private static func table(_ milliseconds: [Int], zones: [String] = ["a", "b", "c"], drained: String? = nil)
    -> RoutingTable
  {
    RoutingTable(
      milliseconds.enumerated().map { position, latency in
        var weight = MemberWeight(
          zone: ZoneName(zones[position]), value: latency > 150 ? 0 : 1 - Double(latency) / 1000,
          quality: LinkQuality(latency: .milliseconds(latency), loss: 0))
        weight.isDrained = zones[position] == drained
        return RoutingTable.Entry(node: nodes[position], votes: true, weight: weight)
      })
  }

  @Test(
    "clients prefer their zone, and skip degraded members only while a healthy quorum exists",
    arguments: [
      ([1, 1, 1], "", [1, 2, 3]), ([1, 1, 1], "b", [2]), ([200, 1, 1], "a", [2, 3]),
      ([200, 200, 200], "a", [1]),
      ([200, 200, 200], "", [1, 2, 3]),
    ] as [([Int], String, Set<UInt64>)])
  func readers(milliseconds: [Int], zone: String, expected: Set<UInt64>) {
    var random = SplitMix64(seed: 1)
    let table = Self.table(milliseconds)
    let drawn = (0..<100).compactMap { _ in
      table.reader(in: ZoneName(zone), orAmong: Set(Self.nodes), keeping: nil, using: &random)?.rawValue
    }
    #expect(Set(drawn) == expected)
  }

  /// Runs a group for five minutes, in steps of a second, with the first member as its first leader.
  /// - Parameter failures: how many transfers fail before one succeeds.
  /// - Parameter reached: from each second on, which of the stores 1 and 2 each member reaches.
  /// - Returns: the seconds at which leadership moved.
  private func transfers(
    failures: Int = 0, reached: [Int: [Set<UInt64>]] = [:],
    _ table: (_ second: Int, _ leader: Int) -> RoutingTable
  ) -> [Int] {
    var placements = Self.nodes.map { LeaderPlacement(of: $0) }
    var leader = 0
    var attempts = 0
    var moves: [Int] = []
    for second in 0..<300 {
      let now = Duration.seconds(second)
      var successor: NodeID?
      let stores = zip(Self.nodes, reached.filter { $0.key <= second }.max { $0.key < $1.key }?.value ?? [])
        .map { node, reached in
          (
            node,
            StoreReach(
              reached: reached, missed: node == Self.nodes[leader] ? Set([1, 2]).subtracting(reached) : [])
          )
        }
      for (position, node) in Self.nodes.enumerated() {
        let choice = placements[position].successor(
          leading: position == leader ? Term(UInt64(moves.count) + 1) : nil,
          able: Set(Self.nodes).subtracting([node]), table: table(second, leader),
          thresholds: WeightThresholds(), stores: Dictionary(uniqueKeysWithValues: stores), now: now)
        successor = successor ?? choice
        let report = WeightReport(
          weight: MemberWeight(), linkLoss: 0, sinceTransfer: placements[position].sinceTransfer(now: now))
        for other in placements.indices where other != position {
          placements[other].heard(report, from: node, at: now)
        }
      }
      guard let successor else { continue }
      placements[leader].transferEnded(now: now)
      attempts += 1
      guard attempts > failures else { continue }
      leader = Int(successor.rawValue) - 1
      moves.append(second)
    }
    return moves
  }

  @Test("leadership leaves a flapping zone once, and a failed transfer is retried soon")
  func flapping() {
    #expect(transfers { second, _ in Self.table([second % 10 < 5 ? 200 : 1, 1, 1]) } == [1])
    #expect(transfers(failures: 2) { _, _ in Self.table([200, 1, 1]) } == [5])
  }

  @Test("a fault that follows the leader causes one transfer a minute; a drain does not wait for that")
  func cooldown() {
    #expect(
      transfers { _, leader in Self.table((0..<3).map { $0 == leader ? 200 : 1 }) } == [1, 61, 121, 181, 241])
    #expect(transfers { second, _ in Self.table([200, 1, 2], drained: second < 10 ? nil : "b") } == [1, 10])
  }

  @Test(
    "a leader hands over only to a member that reaches more stores, also without zones",
    arguments: [
      ([[], [1, 2], [1, 2]], [4]), ([[], [1], [1, 2]], [4]), ([[], [1], [2]], [4]), ([[], [], []], []),
      ([[1], [2], [2]], []), ([[1], [1], [1]], []), ([[1, 2], [], []], []),
    ] as [([Set<UInt64>], [Int])])
  func storeReach(reached: [Set<UInt64>], moves: [Int]) {
    #expect(
      transfers(reached: [0: reached]) { _, _ in Self.table([1, 1, 1], zones: ["", "", ""]) } == moves)
  }

  @Test(
    "leadership stays if the store returns for the leader a little later, or only a drained zone reaches it")
  func storeReturns() {
    let late = transfers(reached: [
      0: [[], [], []], 10: [[], [1, 2], [1, 2]], 13: [[1, 2], [1, 2], [1, 2]],
    ]) { _, _ in Self.table([1, 1, 1]) }
    let drained = transfers(reached: [0: [[], [1, 2], []]]) { _, _ in Self.table([1, 1, 1], drained: "b") }
    #expect(late.isEmpty && drained.isEmpty)
  }

  @Test("leadership stays without zones, and without a clearly better member outside the drained zones")
  func stays() {
    for table in [
      Self.table([200, 1, 1], zones: ["", "", ""]), Self.table([200, 200, 200]), Self.table([155, 145, 145]),
      Self.table([140, 1, 1]), Self.table([200, 1, 1], zones: ["a", "b", "b"], drained: "b"),
    ] {
      #expect(transfers { _, _ in table }.isEmpty)
    }
    #expect(transfers { second, _ in Self.table(second == 0 ? [200, 1, 1] : [200, 200, 200]) }.isEmpty)
  }
}
