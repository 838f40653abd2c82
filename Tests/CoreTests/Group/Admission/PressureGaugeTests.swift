import StreamDiffCore
import Testing

@Suite struct PressureGaugeTests {
  private var gauge = PressureGauge()

  /// - Parameter trips: milliseconds to nodes 2 and 3.
  private mutating func pressure(
    leader: UInt64 = 1, _ trips: [ClosedRange<Int>], isTransferring: Bool = false, second: Int = 0
  ) -> ReplicationPressure {
    var raft = ModelReplica(memberOf: 3).status
    raft.leader = NodeID(leader)
    raft.role = leader == 1 ? .leader : .follower
    let times = trips.map { Duration.milliseconds($0.lowerBound)...Duration.milliseconds($0.upperBound) }
    return gauge.update(
      raft, members: Members(voters: [1, 2, 3].map { NodeID($0) }),
      roundTrips: Dictionary(uniqueKeysWithValues: zip([NodeID(2), NodeID(3)], times)),
      isTransferring: isTransferring, now: .seconds(second))
  }

  @Test("a queue counts only on the links that commits need")
  mutating func relevantLinks() {
    #expect(pressure([1...2, 80...900], isTransferring: true) == .low)
    #expect(pressure([80...85]) == .low)
    #expect(pressure(leader: 2, [1...2, 80...900]) == .low)
    #expect(pressure(leader: 3, [1...2, 80...900], second: 5) == .delayed)
  }

  @Test("the pressure outlasts the queue, and then ends")
  mutating func levels() {
    #expect(pressure([80...150, 80...160], isTransferring: true) == .transferring)
    #expect(pressure([80...80, 80...80], second: 5) == .delayed)
    #expect(pressure([80...80, 80...80], second: 11) == .low)
  }
}
