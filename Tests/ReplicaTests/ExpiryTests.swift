import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Testing

@Suite("A leader deletes the keys that are due")
struct ExpiryTests {
  private static let name = KeyspaceName.default
  private static let other = KeyspaceName("other") ?? .default

  /// A single server on virtual time.
  private struct Alone {
    let disk = VirtualDisk(seed: 1)
    let clock = VirtualClock()
    /// How far the wall clock has jumped.
    let jump = AsyncCondition(Duration.zero)
    var simulation = Simulation<Void>(seed: 1)
    var process: VirtualProcess!
    var starts: UInt64 = 0
    /// Steps of the part that the worker belongs to.
    var steps = 0

    var replica: SteppedReplica { process.replica }
    var time: KeyDeadline { KeyDeadline(clamping: 1 << 40) + (simulation.now + jump.withLock { $0 }) }

    init() throws {
      disk.run(on: clock)
      try start()
      try submit(.featureLevel(.deadlines))
    }

    mutating func start() throws {
      var configuration = ReplicaConfiguration(directory: "data", on: disk)
      configuration.wallClock = { [clock, jump] in
        KeyDeadline(clamping: 1 << 40) + (clock.now + jump.withLock { $0 })
      }
      clock.advance(to: simulation.now)
      process = try VirtualProcess(opening: configuration, on: clock, number: starts)
      starts += 1
      simulation.start(process)
      run(for: .seconds(1))
    }

    mutating func run(for duration: Duration) {
      let end = simulation.now + duration
      while let turn = simulation.next(until: end) {
        if case .step(_, .sessions, _) = turn { steps += 1 }
      }
    }

    mutating func submit(_ command: Command) throws {
      try replica.submit(command, now: simulation.now) { _ in }
      simulation.schedule(process)
      run(for: .milliseconds(100))
    }

    /// - Returns: the deadline of the keys.
    @discardableResult
    mutating func put(
      _ numbers: Range<Int>, life: Duration, in keyspace: KeyspaceName = name, keyBytes: Int = 0
    ) throws
      -> KeyDeadline
    {
      let deadline = time + life
      let puts = numbers.map {
        Operation(key: "key \($0)".utf8 + Array(repeating: 0, count: keyBytes), value: [], deadline: deadline)
      }
      try submit(
        .operations(OperationBatch(keyspace: keyspace, kind: .plain, operations: try EncodedOperations(puts)))
      )
      return deadline
    }

    func count(_ keyspace: KeyspaceName = name) throws -> Int {
      let view = try replica.store.view()
      return try view.keyspace(named: keyspace).map { try view.position(of: $0).entries } ?? 0
    }
  }

  @Test("a key goes just after its deadline, also one that is earlier than those before it")
  func timing() throws {
    var alone = try Alone()
    try alone.put(0..<1, life: .seconds(3600))
    for life in [Duration.seconds(200), .seconds(2), .milliseconds(300)] {
      let deadline = try alone.put(1..<2, life: life)
      alone.run(for: deadline - alone.time - .milliseconds(1))
      #expect(try alone.count() == 2)
      alone.run(for: .milliseconds(200))
      #expect(try alone.count() == 1)
    }
    try alone.put(1..<2, life: .seconds(-1000))
    alone.run(for: .milliseconds(200))
    #expect(try alone.count() == 1)
    #expect(alone.replica.status.counters.expiredKeys.value == 4)
    #expect(alone.replica.overdueKeys.oldest(in: Self.name) == nil)
  }

  @Test("deadlines follow the wall clock when it jumps")
  func jumps() throws {
    var alone = try Alone()
    try alone.put(0..<1, life: .seconds(10))
    alone.jump.withLock { $0 = .seconds(-100) }
    alone.run(for: .seconds(100))
    #expect(try alone.count() == 1)
    alone.jump.withLock { $0 = .seconds(10_000) }
    alone.run(for: .seconds(1))
    #expect(try alone.count() == 0)
    // The cursor is now far in the future.
    alone.jump.withLock { $0 = .zero }
    try alone.put(0..<1, life: .seconds(1))
    #expect(try alone.count() == 1)
    alone.run(for: .seconds(2))
    #expect(try alone.count() == 0)
  }

  @Test("a restart does not extend a key's life")
  func restart() throws {
    var alone = try Alone()
    try alone.put(0..<1, life: .seconds(5))
    let deadline = try alone.put(1..<2, life: .seconds(20))
    alone.replica.finish(ReplicaError(.unavailable, "a test stops it"))
    alone.simulation.schedule(alone.process)
    alone.run(for: .seconds(10))
    try alone.replica.close()
    alone.process = nil
    alone.disk.kill()
    try alone.start()
    #expect(try alone.count() == 1)
    alone.run(for: deadline - alone.time + .milliseconds(200))
    #expect(try alone.count() == 0)
  }

  @Test("a backlog goes in bounded batches, and does not hold up another keyspace")
  func backlog() throws {
    var alone = try Alone()
    let deadline = try alone.put(0..<3000, life: .seconds(5))
    try alone.put(0..<1, life: deadline - alone.time, in: Self.other)
    alone.run(for: deadline - alone.time - .milliseconds(1))
    let counter = alone.replica.status.counters.expiredKeys
    var isOtherGone = false
    for _ in 0..<5000 where counter.value < 3001 {
      let before = counter.value
      alone.run(for: .microseconds(200))
      #expect(counter.value - before <= 256)
      if !isOtherGone, counter.value > 1500 {
        isOtherGone = try alone.count(Self.other) == 0
        try #require(isOtherGone)
      }
    }
    #expect(counter.value == 3001)
    #expect(alone.time - deadline >= .seconds(3000 - 1024) / 40_000)
  }

  @Test("long keys go in batches that fit a log entry")
  func longKeys() throws {
    var alone = try Alone()
    let deadline = alone.time + .seconds(5)
    for first in [0, 40] {
      try alone.put(first..<first + 40, life: deadline - alone.time, keyBytes: Limits.keyBytes - 6)
    }
    let before = alone.replica.status.counters.proposals.value
    alone.run(for: .seconds(6))
    #expect(try alone.count() == 0)
    #expect(alone.replica.status.counters.proposals.value - before > 1)
  }

  @Test("a mirror's target proposes nothing until it is detached")
  func mirror() throws {
    var alone = try Alone()
    let deadline = try alone.put(0..<1, life: .seconds(1))
    let session = SessionID(high: 1, low: 1)
    let origin = MirrorOrigin(
      MirrorIdentity(group: GroupID(high: 7, low: 7)), keyspaceID: 1, kind: .plain, index: .zero)
    let record = MirrorRecord(
      of: origin, client: session, session: session, position: MirrorPosition(index: .zero, time: 0))
    let key = ControlKey(kind: .mirror, keyspace: Self.name)
    try alone.submit(.control(ControlUpdate(key: key, expected: nil, value: record.encode())))
    let applied = alone.replica.status.applied
    alone.run(for: .seconds(10))
    #expect(alone.replica.status.applied == applied)
    #expect(alone.replica.overdueKeys.oldest(in: Self.name) == deadline)
    try alone.submit(.control(ControlUpdate(key: key, expected: record.encode(), value: nil)))
    alone.run(for: .milliseconds(500))
    #expect(try alone.count() == 0)
  }

  @Test("without deadlines the worker sleeps, also after their keyspace is dropped")
  func idle() throws {
    var alone = try Alone()
    func steps() -> Int {
      alone.steps = 0
      alone.run(for: .seconds(600))
      return alone.steps
    }
    let quiet = steps()
    #expect(quiet < 600)
    try alone.put(0..<1, life: .seconds(3600))
    #expect(steps() > 1000)
    try alone.submit(.dropKeyspace(Self.name, id: 1))
    alone.run(for: .seconds(70))
    #expect(steps() <= quiet + 1)
  }
}
