import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Testing

@Suite("A replica alone reads what nobody asks for")
struct ScrubTests {
  private static let (count, valueBytes) = (600, 20_000)
  private static let period = Duration.seconds(3600)

  /// A replica on virtual time.
  private struct Alone {
    let disk = VirtualDisk(seed: 1)
    let clock = VirtualClock()
    var simulation = Simulation<Void>(seed: 1)
    var process: VirtualProcess?
    var starts: UInt64 = 0
    /// The time of day at the start of the simulation, for the next process.
    var epoch = KeyDeadline(clamping: 1_800_000_000_000)

    var replica: SteppedReplica { process!.replica }

    init() throws {
      disk.run(on: clock)
      try start()
    }

    mutating func start() throws {
      var configuration = ReplicaConfiguration(directory: "data", on: disk)
      configuration.scrubPeriod = ScrubTests.period
      let process = try VirtualProcess(opening: configuration, on: clock, number: starts)
      configuration.wallClock = { [clock, epoch] in epoch + clock.now }
      process.resumeScrub(configuration)
      (self.process, starts) = (process, starts + 1)
      simulation.start(process)
      run(for: .seconds(1))
    }

    mutating func run(for duration: Duration) {
      let end = simulation.now + duration
      while simulation.next(until: end) != nil {}
    }

    /// Puts entries of some size, and has the trees refreshed.
    mutating func put(_ numbers: Range<Int>) throws {
      for number in numbers {
        let operation = Operation(
          key: ScrubTests.key(number), expectation: .any,
          change: .put(
            value: Array(repeating: UInt8(truncatingIfNeeded: number), count: ScrubTests.valueBytes)))
        let batch = OperationBatch(
          keyspace: .default, kind: .plain, operations: try EncodedOperations([operation]))
        try replica.submit(.operations(batch), now: simulation.now) { _ in }
        simulation.schedule(process!)
      }
      run(for: .seconds(5))
      replica.refreshedView(of: nil) { _ in }
      simulation.schedule(process!)
      run(for: .seconds(5))
    }

    /// Stops the replica, changes records of its state on disk, and starts it again.
    mutating func alter(_ records: [(key: [UInt8], value: [UInt8]?)]) throws {
      replica.finish(ReplicaError(.unavailable, "a test stops it"))
      simulation.schedule(process!)
      run(for: .seconds(1))
      try replica.close()
      process = nil
      disk.kill()
      try disk.engine("data/state").alter(records)
      try start()
    }

    mutating func restart() throws { try alter([]) }
  }

  private static func key(_ number: Int) -> [UInt8] { Array("key \(1000 + number)".utf8) }

  @Test("all of a state is read once in a period, evenly, and not while others need the disk")
  func pace() throws {
    var alone = try Alone()
    try alone.put(0..<Self.count)
    let total = Double(Self.count * (Self.valueBytes + 8))
    func share() -> Double { Double(alone.replica.status.counters.scrubbedBytes.value) / total }
    #expect(share() == 0)
    for part in 1...18 {
      alone.run(for: Self.period / 24)
      #expect(abs(share() - Double(part) / 19.2) < 0.15, "after \(part) of 24 parts")
    }
    #expect(alone.replica.status.lastScrub == nil)
    alone.run(for: Self.period / 12)
    #expect(alone.replica.status.counters.scrubs.value == 1 && alone.replica.status.lastScrub != nil)
    let before = share()
    #expect(before >= 1)
    alone.replica.pauseScrub { true }
    alone.run(for: Self.period * 10 / 24)
    #expect(share() == before)
    alone.replica.pauseScrub { false }
    alone.run(for: Self.period * 19 / 24)
    #expect(alone.replica.status.counters.scrubs.value == 2 && alone.replica.status.alarm == nil)
  }

  @Test(
    "a pass continues across many restarts, also if the clock jumps", arguments: [0, -30, 30])
  func restarts(jumpInDays: Int) throws {
    var alone = try Alone()
    try alone.put(0..<Self.count)
    let total = Self.count * (Self.valueBytes + 8)
    var read = 0
    // A clock that goes back hides how late the pass is.
    let restarts = jumpInDays < 0 ? 24 : 12
    for _ in 0..<restarts where alone.replica.status.lastScrub == nil {
      alone.run(for: Self.period / 12)
      let part = Int(alone.replica.status.counters.scrubbedBytes.value)
      #expect(part < total / 2)
      read += part
      alone.epoch = alone.epoch + .seconds(jumpInDays * 86_400)
      try alone.restart()
    }
    let completed = try #require(alone.replica.status.lastScrub)
    #expect(completed <= alone.clock.now)
    #expect((total..<total * 3 / 2).contains(read))
  }

  @Test("after a restart, the scrub meets the damage again that its pass had found")
  func damageBeforeRestart() throws {
    var alone = try Alone()
    try alone.put(0..<Self.count)
    try alone.alter([([1, 0, 0, 0, 1] + Self.key(250), Array(repeating: 7, count: 100))])
    alone.run(for: Self.period * 6 / 10)
    try #require(alone.replica.status.alarm != nil && alone.replica.status.lastScrub == nil)
    try alone.restart()
    #expect(alone.replica.status.alarm == nil)
    alone.run(for: .seconds(70))
    #expect(alone.replica.status.alarm?.contains("key 1250") == true)
  }

  @Test("damage that nobody can repair raises an alarm, which ends when the entry was written again")
  func alarm() throws {
    var alone = try Alone()
    try alone.put(0..<Self.count)
    #expect(alone.replica.status.alarm == nil)
    try alone.alter([([1, 0, 0, 0, 1] + Self.key(40), Array(repeating: 7, count: 100))])
    alone.run(for: Self.period)
    let alarm = try #require(alone.replica.status.alarm)
    #expect(alarm.contains("key 1040") && alarm.contains("there is no other member"))
    #expect(alone.replica.status.counters.damagedReads.value > 0 && alone.replica.status.withdrawal == nil)
    #expect(try alone.replica.store.get(Self.key(41), in: .default) != .absent(alone.replica.status.applied))
    try alone.put(40..<41)
    alone.run(for: Self.period * 2)
    #expect(alone.replica.status.alarm == nil)
  }
}
