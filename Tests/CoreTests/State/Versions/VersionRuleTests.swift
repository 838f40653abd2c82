import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Rules of versioned keyspaces")
struct VersionRuleTests {
  private let state: VersionedState
  private let name = VersionedState.name
  private let one: KeyValues = [[1]: [1], [2]: [1]]
  private let two: KeyValues = [[1]: [2], [3]: [2]]

  init() throws { state = try VersionedState() }

  private func root(_ entries: KeyValues) -> Digest { VersionedState.position(of: entries).root }
  private func tag(_ text: String) throws -> VersionTag { try #require(VersionTag(text)) }

  private func put(_ key: [UInt8]) throws -> StateMachine.Outcome {
    let operations = try EncodedOperations([Operation(key: key, change: .put(value: [7]))])
    return try state.apply(.operations(OperationBatch(keyspace: name, kind: .plain, operations: operations)))
  }

  @Test("a new keyspace is unpublished until its first version, and saves no undo records")
  func firstPush() throws {
    var push = try state.begin(state.opening(one))
    try state.write(state.operations(toReach: one), by: &push)
    #expect(try state.state()?.isUnpublished == true)
    #expect(Array(state.historyEntries.keys) == [HistoryKey.state])
    #expect(try state.apply(.publish(state.publication(of: push))).newVersion == 1)
    #expect(try state.state()?.isUnpublished == false)
  }

  @Test("existing content is frozen before its root is computed, and becomes v1")
  func adoption() throws {
    _ = try put([1])
    let opening = state.opening(two)
    try state.apply(.enable(.plain, state.note(opening.session)))
    #expect(try put([2]).versionRefusal == .versioned)
    #expect(try state.state()?.isUnpublished == false)
    #expect(try state.apply(.begin(opening)).versionRefusal == .jobRunning)
    #expect(try state.step()?.newVersion == 1)
    let first = try #require(try state.versions().first)
    #expect(first.root == root([[1]: [7]]) && first.isAdopted && first.note.session != opening.session)
    #expect(try state.push(two).newVersion == 2)
    #expect(try state.read(.first) == [[1]: [7]])
  }

  @Test("puts, ordinary pushes and migrations are refused")
  func otherWriters() throws {
    try state.push(one)
    #expect(try put([1]).versionRefusal == .versioned)
    let opening = SessionOpening(state.note().session, writes: WriterRequest(name, writer: "old"))
    #expect(try state.apply(.openSession(opening)).versionRefusal == .versioned)
    let migration = MigrationRecord(
      id: MigrationID(high: 1, low: 2), plan: MigrationPlan(store: "etcd://a:1", origin: .store, skipped: []),
      home: MigrationHome(nil, inode: 3))
    let outcome = try state.apply(.migration(MigrationCommand(.start(migration), in: name, epoch: .zero)))
    #expect(outcome.refusal?.description.contains("is versioned") == true)
    #expect(state.stored == one)
  }

  @Test("a second push waits for the first, and takes over once that is silent")
  func oneWriter() throws {
    try state.push(one)
    var first = try state.begin(state.opening(two))
    let second = state.opening(two)
    #expect(try state.apply(.begin(second)).refusal == .busy(name, writer: "test"))
    #expect(try state.apply(.discard(interrupts: false)).refusal == .busy(name, writer: "test"))
    state.base.now = state.base.now + KeyspaceWriter.timeout
    _ = try state.begin(second)
    #expect(try state.write(state.operations(toReach: two), by: &first).refusal == .revoked)
    #expect(try state.apply(.publish(state.publication(of: first))).versionRefusal == .draftLost)
  }

  @Test("a root that was computed before the last write is not published")
  func staleRoot() throws {
    try state.push(one)
    var push = try state.begin(state.opening(two))
    try state.write(state.operations(toReach: two), by: &push)
    let publication = state.publication(of: push)
    try state.write([Operation(key: [9], change: .put(value: []))], by: &push)
    #expect(try state.apply(.publish(publication)).versionRefusal == .draftLost)
    #expect(try state.retained() == [1])
  }

  @Test("a repeated publication and a resumed session find their version, and cannot write to the next draft")
  func retries() throws {
    var opening = state.opening(one, condition: .absent)
    var push = try state.begin(opening)
    try state.write(state.operations(toReach: one), by: &push)
    let publication = state.publication(of: push, condition: .absent)
    #expect(try state.apply(.publish(publication)).newVersion == 1)
    try state.push(two)
    #expect(try state.apply(.publish(publication)).existingVersion == 1)
    opening.resumes = true
    #expect(try state.apply(.begin(opening)).existingVersion == 1)
    _ = try state.begin(state.opening(one))
    #expect(try state.write(state.operations(toReach: one), by: &push).versionRefusal == .draftLost)
    #expect(try state.retained() == [1, 2])
  }

  @Test("a condition on the root is checked at the start, at the end, and for a revert")
  func conditions() throws {
    try state.push(one)
    let mismatch = VersionRefusal.rootMismatch(expected: root(two), found: root(one))
    #expect(
      try state.apply(.begin(state.opening(two, condition: .root(root(two))))).versionRefusal == mismatch)
    #expect(
      try state.apply(.begin(state.opening(two, condition: .absent))).versionRefusal
        == .rootMismatch(expected: nil, found: root(one)))
    #expect(
      try state.apply(.revert(to: .number(.first), .root(root(two)), state.note())).versionRefusal == mismatch
    )
    var push = try state.begin(state.opening(two))
    try state.write(state.operations(toReach: two), by: &push)
    let wrong = state.publication(of: push, condition: .root(root(two)))
    #expect(try state.apply(.publish(wrong)).versionRefusal == mismatch)
    #expect(
      try state.apply(.publish(state.publication(of: push, condition: .root(root(one))))).newVersion == 2)
  }

  @Test("a push without changes adds no version, but tags the head")
  func unchanged() throws {
    try state.push(one)
    #expect(try state.push(one, tag: try tag("same")).existingVersion == 1)
    #expect(try state.versions().map(\.tags) == [[try tag("same")]])
    #expect(
      try state.apply(.begin(state.opening(two, tag: try tag("same")))).versionRefusal
        == .tagInUse(try tag("same"), .first))
  }

  @Test("tagged versions outlive retention until they lose the tag")
  func retention() throws {
    for number in 1...12 { try state.push([[1]: [UInt8(number)]], tag: number == 1 ? try tag("old") : nil) }
    #expect(try state.retained() == [1] + Array(3...12))
    try state.apply(.keep(2))
    try state.finishWork()
    #expect(try state.retained() == [1, 11, 12])
    #expect(try state.read(.first) == [[1]: [1]])
    try state.apply(.untag(try tag("old")))
    #expect(try state.retained() == [11, 12])
    #expect(try state.apply(.keep(0)).versionRefusal == .keepOutOfRange(0))
    #expect(try state.apply(.keep(101)).versionRefusal == .keepOutOfRange(101))
  }

  @Test("a keyspace has at most 100 versions, and tags never block an untagged push")
  func limits() throws {
    try state.apply(.enable(.plain, state.note()))
    try state.apply(.keep(100))
    for number in 1...99 { try state.push([[1]: [UInt8(number)]], tag: try tag("t\(number)")) }
    #expect(try state.apply(.begin(state.opening(one, tag: try tag("more")))).versionRefusal == .tooManyTags)
    try state.push(one)
    try state.push(two)
    #expect(try state.retained() == Array(1...99) + [101])
  }

  @Test("a revert that does not reproduce the root is discarded")
  func wrongRevert() throws {
    try state.push(one)
    try state.push(two)
    try state.apply(.revert(to: .number(.first), .any, state.note()))
    _ = try state.step()
    let job = try #require(try state.state()?.job)
    #expect(try state.apply(.finish(job: job.id, .empty)) == .none)
    try state.finishWork()
    #expect(try state.retained() == [1, 2])
    #expect(state.stored == two)
  }

  @Test("a repeated revert publishes one version")
  func repeatedRevert() throws {
    try state.push(one)
    try state.push(two)
    let revert = VersionCommand.Action.revert(to: .number(.first), .any, state.note())
    #expect(try state.apply(revert) == .none)
    #expect(try state.apply(revert) == .none)
    try state.finishWork()
    try state.push(two)
    #expect(try state.apply(revert).existingVersion == 3)
    #expect(try state.versions().map(\.reverted) == [nil, nil, .first, nil])
  }

  @Test("discarding an unpublished keyspace removes it, and so does a drop; ids are not reused")
  func removal() throws {
    var push = try state.begin(state.opening(one))
    try state.write(state.operations(toReach: one), by: &push)
    try state.apply(.discard(interrupts: true))
    #expect(state.base.store.records.isEmpty)
    try state.push(two)
    #expect(state.base.store.records.map(\.id) == [3, 4])
    try state.apply(.dropKeyspace(name, id: 3))
    #expect(try put([1]) == .applied(operations: 1, conflicts: []))
    #expect(state.base.store.records.map(\.id) == [5])
  }

  @Test("the longest key with the largest value stays within the limits of the history keyspace")
  func largestEntry() throws {
    let large: KeyValues = [
      Array(repeating: 1, count: Limits.keyBytes): Array(repeating: 2, count: Limits.valueBytes)
    ]
    try state.push(large)
    try state.push(one)
    let fits = state.historyEntries.allSatisfy {
      $0.key.count <= Limits.keyBytes && $0.value.count <= Limits.valueBytes
    }
    let isIntact = try state.read(.first) == large
    #expect(fits && isIntact)
  }

  @Test("a damaged old value stops apply instead of being saved")
  func damagedValue() throws {
    try state.push(one)
    let keyspace = try #require(try state.base.store.keyspace(named: name))
    let (key, value): ([UInt8], [UInt8]) = ([1], [99])
    try state.base.store.put(key: key.span, value: value.span, digest: EntryDigest.of(key, [1]), in: keyspace)
    var push = try state.begin(state.opening(two))
    #expect(throws: MemoryStore.Failure.self) {
      try state.write([Operation(key: key, change: .delete)], by: &push)
    }
  }

  @Test("a push and a revert read as much in a large keyspace as in a small one")
  func costByChange() throws {
    let reads = try [10, 1000].map { count in
      let state = try VersionedState()
      var entries = Content.numbered(0..<count) { _ in [1] }.values
      try state.push(entries)
      let before = state.base.store.digestReads
      entries[Content.key(5)] = [2]
      try state.push(entries)
      try state.apply(.revert(to: .number(.first), .any, state.note()))
      try state.finishWork()
      #expect(try state.retained() == [1, 2, 3])
      return state.base.store.digestReads - before
    }
    #expect(reads[0] == reads[1])
  }

  @Test("a batch is split by the bytes that it replaces")
  func splitting() throws {
    let deletions = (0..<20).map { Operation(key: [$0], change: .delete) }
    let batch = OperationBatch(
      keyspace: name, kind: .plain, firstOrdinal: Ordinal(5), operations: try EncodedOperations(deletions))
    let parts = batch.splitByReplacedBytes { _ in Limits.valueBytes }
    #expect(parts.map(\.firstOrdinal.rawValue) == [5, 13, 21])
    #expect(parts.flatMap(\.operations.operations) == deletions)
    #expect(batch.splitByReplacedBytes { _ in 1000 } == [batch])
  }

  @Test("a draft's deletions need disk space; discarding and forgetting do not")
  func diskSpace() throws {
    let deletion = try EncodedOperations([Operation(key: [1], change: .delete)])
    #expect(
      Command.draft(OperationBatch(keyspace: name, kind: .plain, operations: deletion)).spaceDemand
        == .newData)
    #expect(Command.version(VersionCommand(name, .step(.revert))).spaceDemand == .newData)
    let freeing: [VersionCommand.Action] = [
      .discard(interrupts: false), .step(.discard), .step(.forget), .keep(1), .untag(try tag("a")),
    ]
    #expect(freeing.allSatisfy { Command.version(VersionCommand(name, $0)).spaceDemand == .deletion })
  }
}
