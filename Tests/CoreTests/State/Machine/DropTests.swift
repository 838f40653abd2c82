import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Dropping keyspaces")
struct DropTests {
  private let name = SessionState.name
  private let session = SessionID(high: 1, low: 1)

  @Test("a repeated drop spares a newer keyspace of the same name")
  func repeated() throws {
    var state = SessionState()
    for command in [
      Command.createKeyspace(name, .plain), .dropKeyspace(name, id: 1), .createKeyspace(name, .directory),
      .dropKeyspace(name, id: 1),
    ] { _ = try state.apply(command) }
    let records = state.store.records
    #expect(records == [KeyspaceRecord(id: 2, name: name, kind: .directory)])
  }

  @Test("a drop refuses the running push, and the next one need not wait for it")
  func runningPush() throws {
    var state = SessionState()
    let writes = WriterRequest(name, writer: "push")
    _ = try state.apply(.openSession(SessionOpening(session, writes: writes)))
    _ = try state.put(session, 1, fence: LogIndex(1), kind: .directory)
    _ = try state.apply(.dropKeyspace(name, id: 1))
    #expect(try state.put(session, 2, fence: LogIndex(1), kind: .directory).refusal == .dropped(name))
    let next = SessionID(high: 2, low: 2)
    #expect(try state.apply(.openSession(SessionOpening(next, writes: writes))).refusal == nil)
    #expect(try state.put(next, 1, fence: LogIndex(5), kind: .directory).advance?.conflicts == [])
    #expect(try state.put(session, 2, fence: LogIndex(1), kind: .directory).refusal == .dropped(name))
  }

  @Test("the history is bounded, and a push that is older has to begin again")
  func boundedHistory() throws {
    var state = SessionState()
    _ = try state.open(session)
    for number in 1...DropHistory.capacity + 1 {
      #expect(try state.put(session, UInt64(number), fence: LogIndex(1)).refusal == nil)
      let other = try #require(KeyspaceName("other-\(number)"))
      _ = try state.apply(.createKeyspace(other, .plain))
      _ = try state.apply(.dropKeyspace(other, id: UInt32(number + 1)))
    }
    #expect(try state.put(session, 1, fence: LogIndex(1)).refusal == .sessionExpired)
    let history = state.store.drops
    #expect(DropHistory(decoding: history.encode()) == history)
    #expect(DropHistory(decoding: history.encode() + [0]) == nil)
  }

  @Test("the feature level never falls, and refuses a member without it only once it has risen")
  func featureLevel() throws {
    var state = SessionState()
    _ = try state.apply(.featureLevel(.drop))
    _ = try state.apply(.featureLevel(.base))
    let level = state.store.featureLevel
    var hello = PeerHello(
      node: NodeID(3), directory: DirectoryID(high: 1, low: 1), process: 1, group: nil, peers: [], held: .none
    )
    #expect(level.refusal(of: hello) == nil)
    hello.newestKind = 11
    #expect(FeatureLevel.base.refusal(of: hello) == nil)
    #expect(level.refusal(of: hello)?.detail.contains("member 3") == true)
  }
}

@Suite("Reclaiming disk space")
struct ReclaimTests {
  @Test(
    "a filling disk refuses new data, then replicated data, then deletions",
    arguments: [
      (100, .newData), (99, .replication), (60, .replication), (59, .deletion), (10, .deletion), (9, .upkeep),
    ]
      as [(UInt64, SpaceDemand)])
  func demands(available: UInt64, accepted: SpaceDemand) {
    var policy = DiskSpacePolicy(100)
    let reading = DiskSpacePolicy.Reading(total: 1000, available: available, owed: 40)
    _ = policy.take(reading)
    #expect(policy.acceptedDemand(reading, reserve: 10, compaction: 20) == accepted)
  }

  @Test("small deletions add up, and a large keyspace is rewritten for little gain only below the floor")
  func selection() {
    let small = (1...10).map { CompactionPolicy.Candidate(keyspace: $0, garbage: 1 << 20, stored: 2 << 20) }
    let large = CompactionPolicy.Candidate(keyspace: 11, garbage: 100 << 20, stored: 10 << 30)
    #expect(CompactionPolicy(isBelowFloor: false).select(from: [small[0], large]) == [])
    #expect(CompactionPolicy(isBelowFloor: false).select(from: small + [large]) == small)
    #expect(CompactionPolicy(isBelowFloor: true).select(from: [small[0], large]) == [small[0], large])
  }

  @Test("a compaction takes at most a tenth of any disk from 64 MiB on")
  func sizes() {
    for total in sequence(first: UInt64(64 << 20), next: { $0 < 1 << 50 ? $0 + $0 / 3 : nil }) {
      #expect(TableSizes(disk: total).compaction <= total / 10)
    }
  }
}
