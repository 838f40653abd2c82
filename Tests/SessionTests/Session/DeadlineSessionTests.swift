import StreamDiffCore
import Synchronization
import Testing
@testable import FilesSupport
import StreamDiffSession

/// Transfers into a keyspace whose keys expire. Its clock shows a time in 1970, so the sender's own would call every key due.
@Suite struct DeadlineSessionTests {
  private typealias Entries = [String: ExpiringContent.Entry]

  private static func entries(_ prefix: String, _ count: Int, until deadline: (Int) -> UInt64?) -> Entries {
    Dictionary(uniqueKeysWithValues: (0..<count).map { ("\(prefix)\($0)", .init("v", until: deadline($0))) })
  }

  private static func random(_ random: inout SplitMix64) -> Entries {
    var entries: Entries = [:]
    for number in 0..<200 where random.next() % 4 > 0 {
      let deadline = random.next() % 3 == 0 ? nil : 900 + random.next() % 400
      entries["k\(number)"] = .init("v\(random.next() % 2)", until: deadline)
    }
    return entries
  }

  private static func live(_ entries: Entries, at now: UInt64) -> Entries {
    entries.filter { $1.deadline ?? .max > now }
  }

  private static func succeeded(_ report: SyncReport) -> Bool {
    if case .differs = report.outcome { false } else { true }
  }

  /// The keys that a comparison reports, with repetitions.
  private static func differences(of source: Entries, and keyspace: ExpiringKeyspace) async throws -> [String]
  {
    var question = Comparison(keyspace: .default, kind: .plain, detail: .digests)
    question.carriesDeadlines = true
    let found = try await keyspace.compare(ExpiringContent(source), question, into: ListedDifferences())
    return found.differences.operations.map { String(decoding: $0.key, as: UTF8.self) }.sorted()
  }

  private final class Reported: Sendable { let keys = Mutex<[String]>([]) }

  @Test("while keys keep expiring, both sides end with the same live keys", arguments: UInt64(1)...8)
  func converges(seed: UInt64) async throws {
    var random = SplitMix64(seed: seed)
    let source = Self.random(&random)
    let keyspace = ExpiringKeyspace(Self.random(&random), now: 1000) { _, state in
      state.expire()
      state.now += 7
    }
    #expect(Self.succeeded(try await keyspace.receive(source) { $0.rules.deletions = .allowed }))
    let now = keyspace.state.withLock { $0.now }
    #expect(Self.live(keyspace.entries, at: now) == Self.live(source, at: now))
    #expect(Self.live(source, at: now).count < Self.live(source, at: 1000).count)
    #expect(keyspace.written.allSatisfy { source[$0]?.deadline ?? .max > 1000 })
    #expect(try await Self.differences(of: source, and: keyspace) == [])
  }

  @Test("without deadlines on either side, a transfer is one session")
  func noDeadlines() async throws {
    let keyspace = ExpiringKeyspace([:], now: 1000)
    try await keyspace.receive(["a": .init("1")])
    #expect(keyspace.sessions == [.default])
  }

  @Test("puts carry their deadlines, so new keys need no session on the deadlines")
  func inBand() async throws {
    let source: Entries = ["a": .init("1", until: 2000), "b": .init("2")]
    let keyspace = ExpiringKeyspace([:], now: 1000)
    try await keyspace.receive(source)
    #expect(keyspace.entries == source)
    #expect(!keyspace.sessions.contains(KeyspaceName.default.deadlines))
  }

  @Test("deadlines of unchanged values are compared, set, moved and cleared")
  func deadlinesAlone() async throws {
    let source: Entries = [
      "set": .init("v", until: 2000), "move": .init("v", until: 3000), "clear": .init("v"),
      "same": .init("v", until: 2000), "both": .init("new", until: 2000),
    ]
    let keyspace = ExpiringKeyspace(
      [
        "set": .init("v"), "move": .init("v", until: 2000), "clear": .init("v", until: 2000),
        "same": .init("v", until: 2000), "both": .init("old", until: 3000),
      ], now: 1000)
    #expect(try await Self.differences(of: source, and: keyspace) == ["both", "clear", "move", "set"])
    try await keyspace.receive(source)
    #expect(keyspace.entries == source)
    #expect(keyspace.written == ["both"])
  }

  @Test("a key that only the receiver has keeps its deadline if deletions are off")
  func noDelete() async throws {
    let keyspace = ExpiringKeyspace(["own": .init("v", until: 2000), "refreshed": .init("v")], now: 1000)
    let before = keyspace.entries
    let report = try await keyspace.receive(["refreshed": .init("v", until: 900)]) {
      $0.rules.deletions = .none
    }
    #expect(Self.succeeded(report))
    #expect(keyspace.entries == before)
  }

  @Test("a key that expires at its old deadline between the two steps comes back with its new one")
  func expiresBetweenSteps() async throws {
    let source: Entries = ["later": .init("v", until: 5000), "never": .init("v")]
    let keyspace = ExpiringKeyspace(source.mapValues { .init($0.value, until: 1500) }, now: 1000) {
      event, state in
      guard case .session(let name) = event, name.isHidden else { return }
      state.now = 1500
      state.expire()
    }
    #expect(Self.succeeded(try await keyspace.receive(source)))
    #expect(keyspace.entries == source)
    #expect(keyspace.written.sorted() == ["later", "never"])
  }

  @Test("a key that reaches its deadline during a transfer ends on both sides, and is no change")
  func expiresMeanwhile() async throws {
    let source: Entries = ["same": .init("v", until: 1500), "shortened": .init("v", until: 1500)]
    let keyspace = ExpiringKeyspace(["same": .init("v", until: 1500), "shortened": .init("v")], now: 1000) {
      event, state in
      if case .session(let name) = event, name.isHidden { state.now = 1500 }
      state.expire()
    }
    let planned = Reported()
    let report = try await keyspace.receive(source) { options in
      options.onPlan = { _, operations in planned.keys.withLock { $0 += operations.map { "\($0)" } } }
    }
    #expect(Self.succeeded(report) && keyspace.entries == [:])
    #expect(planned.keys.withLock { $0 } == [])
  }

  @Test("a put that becomes due on its way creates nothing, and removes the old value")
  func dueOnArrival() async throws {
    let keyspace = ExpiringKeyspace(["old": .init("1")], now: 1000) { event, state in
      if case .helloSent = event, state.sessions.count == 2 { state.now = 1500 }
    }
    let report = try await keyspace.receive(["old": .init("2", until: 1500), "new": .init("2", until: 1500)])
    #expect(Self.succeeded(report) && report.operations >= 2)
    #expect(keyspace.entries == [:] && keyspace.written == [])
  }

  @Test("a receiver that does not expire keys gets the due ones too")
  func exactCopy() async throws {
    let source: Entries = ["due": .init("v", until: 900)]
    let keyspace = ExpiringKeyspace([:], now: 1000, expiresKeys: false)
    try await keyspace.receive(source)
    #expect(keyspace.entries == source)
  }

  // MARK: Guards

  @Test("due keys of the source count as deletions of the receiver's live ones", arguments: ["v", "other"])
  func staleSource(value: String) async throws {
    let live = Self.entries("k", 10) { _ in 5000 }.mapValues {
      ExpiringContent.Entry(value, until: $0.deadline)
    }
    let keyspace = ExpiringKeyspace(live, now: 1000)
    let source = Self.entries("k", 10) { $0 < 6 ? 900 : 6000 }
    let error = await #expect(throws: SyncLocalError.self) { try await keyspace.receive(source) }
    #expect(error?.code == .tooManyDeletions(count: 6, of: 10))
    #expect(keyspace.entries == live)
    try await keyspace.receive(source) { $0.rules.deletions = .allowed }
    #expect(keyspace.entries == Self.live(source, at: 1000))
  }

  @Test(
    "the guard counts the receiver's due keys neither as deleted nor in the total", arguments: [true, false])
  func exemption(carriesDeadlines: Bool) async throws {
    let due = Self.entries("due", 300) { _ in 1000 }
    let there = due.merging(Self.entries("k", 4) { $0 < 2 ? nil : 1001 }) { $1 }
    let keyspace = ExpiringKeyspace(there, now: 1000)
    let error = await #expect(throws: SyncLocalError.self) {
      try await keyspace.receive(["k0": .init("v")]) { $0.carriesDeadlines = carriesDeadlines }
    }
    #expect(error?.code == .tooManyDeletions(count: 3, of: 4))
    let kept = Self.entries("k", 2) { _ in nil }
    #expect(Self.succeeded(try await keyspace.receive(kept) { $0.carriesDeadlines = carriesDeadlines }))
    #expect(Self.live(keyspace.entries, at: 1000) == kept)
    #expect(
      Self.succeeded(
        try await ExpiringKeyspace(due, now: 1000).receive([:]) { $0.carriesDeadlines = carriesDeadlines }))
  }

  @Test("keys that only the source has, and that become due before the comparison, do not dilute the guard")
  func dueAfterProbe() async throws {
    let there = Self.entries("k", 4) { _ in nil }
    let keyspace = ExpiringKeyspace(there, now: 1000) { event, state in
      if case .session = event, state.sessions.count == 2 { state.now = 1500 }
    }
    let source = Self.entries("short", 100) { _ in 1500 }.merging(["k0": .init("v")]) { $1 }
    let error = await #expect(throws: SyncLocalError.self) { try await keyspace.receive(source) }
    #expect(error?.code == .tooManyDeletions(count: 3, of: 4))
    #expect(keyspace.entries == there)
  }

  // MARK: Sources without deadlines

  @Test("unchanged keys that expire during a push without deadlines neither fail it nor come back")
  func ndjsonPush() async throws {
    var there = Self.entries("k", 100) { 1001 + UInt64($0) }
    there["changed"] = .init("old", until: 1001)
    let keyspace = ExpiringKeyspace(there, now: 1000) { event, state in
      if case .session = event { return }
      state.now += 10
      state.expire()
    }
    var source = there.mapValues { ExpiringContent.Entry($0.value) }
    source["changed"] = .init("new")
    #expect(Self.succeeded(try await keyspace.receive(source) { $0.carriesDeadlines = false }))
    #expect(keyspace.written == ["changed"] && keyspace.entries["changed"] == .init("new"))
    #expect(keyspace.entries["k0"] == nil && keyspace.entries["k99"] == there["k99"])
  }

  // MARK: Agreement

  @Test("a receiver that does not agree is refused before its first write")
  func oldReceiver() async throws {
    let keyspace = ExpiringKeyspace([:], now: 1000, agrees: false)
    let error = await #expect(throws: SyncProtocolError.self) {
      try await keyspace.receive(["a": .init("1"), "b": .init("2", until: 2000)])
    }
    #expect(error?.code == .refused && error?.detail.contains("upgrade") == true)
    #expect(keyspace.entries == [:])
  }

  @Test(
    "a receiver rejects deadlines that were not agreed, and every expiry",
    arguments: [
      (Operation(key: [1], value: [2], deadline: KeyDeadline(clamping: 2000)), false),
      (Operation(expiring: [1], at: KeyDeadline(clamping: 2000)), true),
    ])
  func rejects(operation: Operation, isAgreed: Bool) async throws {
    var hello = Hello(role: .sender, keyspace: .default)
    (hello.session, hello.carriesDeadlines) = (.random(), isAgreed)
    var writer = ChunkWriter(firstOrdinal: Ordinal(1), lastSequence: 0)
    writer.append(try EncodedOperations([operation]))
    let chunk = try writer.nextChunk(settings: .init(bytes: 4096, encoding: .plain), ending: true)
    let (client, server) = MemoryTransport.pair()
    try await client.send(.chunk(try #require(chunk)))
    client.close()
    let keyspace = ExpiringKeyspace([:], now: 1000)
    let error = await #expect(throws: SyncProtocolError.self) {
      try await keyspace.serve(hello, over: server)
    }
    #expect(
      error?.code == .protocolViolation && error?.detail.contains(isAgreed ? "expire" : "deadline") == true)
    #expect(keyspace.entries == [:])
  }

  @Test(
    "a lookup finds the deadlines of dense, sparse and repeated keys in any order", arguments: UInt64(1)...4)
  func lookup(seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    let content = ExpiringContent(Self.random(&random))
    let keys = (0..<[1, 3, 40, 400][Int(seed % 4)]).map { _ in "k\(random.next() % 220)" }
    let expected = keys.map { content.entries[$0]?.deadline }
    let bytes = keys.map { Array($0.utf8) }
    #expect(try content.deadlines(of: bytes).map { $0?.unixMilliseconds } == expected)
    #expect(
      try content.countDue(among: bytes, at: KeyDeadline(clamping: 1100))
        == expected.count { $0 ?? .max <= 1100 })
  }
}
