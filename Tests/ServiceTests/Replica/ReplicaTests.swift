import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffStorage
import Synchronization
import Testing
@testable import FilesSupport

@Suite struct ReplicaTests {
  @Test("an acknowledged write is visible at once, at the acknowledged index")
  func readsOwnWrites() async throws {
    let directory = ReplicaDirectory()
    let replica = try await Replica.test(.test(directory))
    for number in 1...20 {
      let applied = try await replica.write("key", "value \(number)")
      #expect(try replica.read("key") == "value \(number)")
      #expect(replica.applied >= applied.index)
    }
    try await replica.write("key", nil)
    #expect(try replica.read("key") == nil)
    try replica.stop()
  }

  @Test("commands of one caller are applied in the order of the calls, whatever the grouping")
  func order() async throws {
    let directory = ReplicaDirectory()
    let replica = try await Replica.test(.test(directory))
    let indices = Mutex<[LogIndex]>([])
    await withCheckedContinuation { continuation in
      for number in 1...2000 {
        let command = try! Command.write("key", "\(number)")
        try! replica.submit(command) { result in
          indices.withLock { $0.append(try! result.get().index) }
          if number == 2000 { continuation.resume() }
        }
      }
    }
    let seen = indices.withLock { $0 }
    #expect(seen == seen.sorted() && seen.count == 2000)
    #expect(try replica.read("key") == "2000")
    // Group commit: far fewer syncs than proposals.
    #expect(replica.counters.proposals.value == 2000)
    #expect(replica.counters.syncs.value < 2000)
    try replica.stop()
  }

  @Test("a replica whose log fails at the start throws the error without waiting", .timeLimit(.minutes(1)))
  func failsAtStart() async throws {
    for call in [DiskCall.sync(.logRecord), .change(.logRecordWrite)] {
      let disk = VirtualDisk()
      disk.fail(call)
      await #expect(throws: ReplicaError.self, "\(call)") { try await Replica.test(.test(on: disk)) }
    }
  }

  @Test("everything acknowledged is there after a restart")
  func recovery() async throws {
    let directory = ReplicaDirectory()
    var last = LogIndex.zero
    for round in 1...4 {
      let replica = try await Replica.test(.test(directory))
      for earlier in 1..<round {
        #expect(try replica.read("round \(earlier)") == "kept")
        #expect(try replica.read("both") == "\(round - 1)")
      }
      let applied = try await replica.write("round \(round)", "kept")
      #expect(applied.index > last)
      last = try await replica.write("both", "\(round)").index
      try replica.stop()
      await expectFailure(ReplicaError.self) { try await replica.write("late", "no") }
    }
  }

  @Test("the log is dropped only as far as a flush covers it, and the rest restores the state")
  func flushAndDrop() async throws {
    let directory = ReplicaDirectory()
    var configuration = ReplicaConfiguration.test(directory)
    configuration.limits.unflushedBytes = 4 << 20
    configuration.limits.segmentBytes = 2 << 20
    let value = String(repeating: "x", count: 100_000)
    do {
      let replica = try await Replica.test(configuration)
      for number in 0..<300 { try await replica.write("key \(number)", value) }
      #expect(replica.counters.flushes.value > 0)
      try replica.stop()
    }
    let log = try WriteAheadLog(opening: configuration.directory + "/wal")
    #expect(log.firstIndex > LogIndex(1))
    log.close()
    let replica = try await Replica.test(configuration)
    for number in 0..<300 { #expect(try replica.read("key \(number)") == value) }
    try replica.stop()
  }

  @Test("the log is trimmed although no run logs enough for a flush")
  func shortRuns() async throws {
    let directory = ReplicaDirectory()
    var configuration = ReplicaConfiguration.test(directory)
    configuration.limits.unflushedBytes = 4 << 20
    configuration.limits.segmentBytes = 1 << 20
    let value = String(repeating: "x", count: 50_000)
    for run in 0..<10 {
      let replica = try await Replica.test(configuration)
      for number in 0..<40 { try await replica.write("key \(run) \(number)", value) }
      try replica.stop()
    }
    let log = try WriteAheadLog(opening: configuration.directory + "/wal")
    #expect(log.firstIndex > LogIndex(1))
    log.close()
    let replica = try await Replica.test(configuration)
    for run in 0..<10 { #expect(try replica.read("key \(run) 39") == value) }
    try replica.stop()
  }

  @Test("a failed sync is final: nothing more is acknowledged or accepted, and the errors tell why")
  func failedSync() async throws {
    let disk = VirtualDisk()
    let configuration = ReplicaConfiguration.test(on: disk)
    let replica = try await Replica.test(configuration)
    let reported = Mutex<[String]>([])
    replica.whenFailed { reason in reported.withLock { $0.append(reason.detail) } }
    try await replica.write("before", "kept")
    disk.fail(.sync(.logRecord))
    let error = await expectFailure(ReplicaError.self) { try await replica.write("lost", "?") }
    #expect(error?.code == .uncertain)
    let next = await expectFailure(ReplicaError.self) { try await replica.write("more", "?") }
    #expect(next?.code == .unavailable)
    #expect(next?.detail.contains("Input/output error") == true)
    let reasons = reported.withLock { $0 }
    #expect(reasons.count == 1)
    #expect(throws: ReplicaError.self) { try replica.view() }
    #expect(throws: (any Error).self) { try replica.stop() }

    disk.kill()
    let again = try await Replica.test(configuration)
    #expect(try again.read("before") == "kept")
    try again.stop()
  }

  @Test("on a full disk no session begins: the log's last segment lasts, and reads go on")
  func fullDisk() async throws {
    let disk = VirtualDisk()
    let replica = try await Replica.test(.test(on: disk))
    try await replica.write("before", "kept")
    disk.fill(leaving: 1000)
    try await eventually("the disk is full") { replica.readOnly != nil }
    let opening = Command.openSession(SessionOpening(SessionID(high: 1, low: 2)))
    for command in [opening, try .write("more", "?")] {
      let error = await expectFailure(ReplicaError.self) { try await replica.propose(command) }
      #expect(error?.code == .readOnly)
    }
    #expect(try replica.read("before") == "kept")
    disk.setCapacity(.max)
    try await eventually("there is space again") { replica.readOnly == nil }
    _ = try await replica.propose(opening)
    try replica.stop()
  }

  @Test("proposals over the queue's bound are refused at once, and a waiting proposer gets its turn")
  func bounds() async throws {
    let directory = ReplicaDirectory()
    var configuration = ReplicaConfiguration.test(directory)
    configuration.limits.queuedProposals = 4
    configuration.limits.queuedProposalBytes = 1 << 10
    let replica = try await Replica.test(configuration)
    let completed = Mutex(0)
    var refused = 0
    for number in 0..<5000 {
      do {
        try replica.submit(.write("key \(number)", "value")) { _ in completed.withLock { $0 += 1 } }
      } catch {
        #expect((error as? ReplicaError)?.code == .overloaded)
        refused += 1
      }
    }
    #expect(replica.counters.refusedProposals.value == UInt64(refused))
    try await withThrowingTaskGroup { group in
      for number in 0..<100 { group.addTask { try await replica.write("waiting \(number)", "value") } }
      try await group.waitForAll()
    }
    for number in 0..<100 { #expect(try replica.read("waiting \(number)") == "value") }
    try replica.stop()
    let total = completed.withLock { $0 }
    #expect(total == 5000 - refused)
  }

  @Test("a stop completes everything that was accepted")
  func stopCompletes() async throws {
    let directory = ReplicaDirectory()
    let replica = try await Replica.test(.test(directory))
    let completed = Mutex(0)
    for number in 0..<1000 {
      try replica.submit(.write("key \(number)", "value")) { result in
        if case .success = result { completed.withLock { $0 += 1 } }
      }
    }
    try replica.stop()
    let total = completed.withLock { $0 }
    #expect(total == 1000)
    let again = try await Replica.test(.test(directory))
    #expect(try again.read("key 999") == "value")
    try again.stop()
  }

  @Test("a seal's view is the state at its own index, whatever was proposed after it")
  func sealView() async throws {
    let directory = ReplicaDirectory()
    let replica = try await Replica.test(.test(directory))
    try await replica.write("a", "1")
    async let sealed = replica.propose(.seal(.default))
    for number in 0..<50 { try await replica.write("b \(number)", "2") }
    let applied = try await sealed
    let view = try #require(applied.view)
    #expect(applied.outcome == .none && view.index == applied.index)
    let record = try #require(view.keyspace(named: .default))
    let page = try view.scan(in: record, maximumEntries: 100, maximumBytes: .max)
    let entries = Dictionary(uniqueKeysWithValues: page.entries.map { ($0.key, $0.value) })
    #expect(try view.position(of: record).root == PushedTree.digests(of: entries).1.root)
    let refreshed = try await replica.refreshedView(of: .default)
    #expect(try refreshed.position(of: record).entries == 51)
    try replica.stop()
  }
}
