import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Testing

/// The object `ledger`, beside a head that other writers, crashes and release 0.9.0 change.
@Suite struct HeadLedgerTests {
  @Test("A rollback withdraws the versions that it leaves and passes, until the channel names them again")
  func withdrawals() async throws {
    let fixture = try await MaintainedRepository.withFourVersions(isEncrypted: true)
    let roots = try await fixture.roots()
    try await fixture.move(to: [1, 2, 4, 1])
    #expect(try await fixture.withdrawn(among: roots) == [2, 4])
    #expect(try await fixture.withdrawn(among: roots, from: .canary) == [])
    try await fixture.move(to: [4])
    try await fixture.prune(forget: [2])
    #expect(try await fixture.withdrawn(among: roots) == [2])
  }

  @Test("Removing a tag withdraws nothing, and clears nothing")
  func removal() async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    let roots = try await fixture.roots()
    try await fixture.move(to: [2, 4, 3])
    _ = try await RepositoryTags(of: fixture.open()) { _ in }.untag(.stable) { _ in }
    #expect(try await fixture.open().read().ledger().releases.wasStableRemoved)
    try await fixture.move(to: [1])
    #expect(try await fixture.withdrawn(among: roots) == [4])
  }

  @Test("A tag refuses withdrawn content, even after its removal", arguments: [false, true])
  func refusal(isRemoved: Bool) async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    try await fixture.move(to: [1, 2, 1])
    let tags = RepositoryTags(of: fixture.open()) { _ in }
    if isRemoved { _ = try await tags.untag(.stable) { _ in } }
    let request = try RepositoryHead.Tagging(.stable, moves: !isRemoved)
    let error = await #expect(throws: RepositoryError.self) { _ = try await tags.tag(.number(2), request) }
    #expect(error?.code == .refused)
    #expect(try await tags.tag(.number(2), request, allowing: [.withdrawn]).hasChanged)
  }

  @Test("The ledger agrees with the head, wherever a writer is killed", arguments: [false, true])
  func kills(hasEffect: Bool) async throws {
    let start = try await MaintainedRepository.withFourVersions()
    let roots = try await start.roots()
    try await start.move(to: [1, 2, 1])
    for request in 1... {
      let fixture = start.copy()
      let client = fixture.store.client(fault: hasEffect ? .killAfter(request) : .killBefore(request))
      try? await fixture.move(to: [2], through: client)
      let hasMoved = try await fixture.open().read().head.tag(named: .stable)?.version == 2
      // Later moves hide the killed one from the head.
      try await fixture.move(to: [3, 4])
      #expect(try await fixture.withdrawn(among: roots) == (hasMoved ? [] : [2]), "request \(request)")
      guard client.faultHappened else {
        #expect(hasMoved && request > 4)
        break
      }
    }
  }

  @Test(
    "Of two writers that race, neither loses the other's withdrawal",
    arguments: [ObjectName.ledger, ObjectName.head])
  func race(at name: String) async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    let roots = try await fixture.roots()
    try await fixture.move(to: [1, 2])
    try await fixture.move(.canary, to: [1, 3])
    let slow = fixture.store.client { request in
      guard request.method == .put, request.name == name,
        try await fixture.open().read().head.tag(named: .canary)?.version == 3
      else { return }
      try await fixture.move(.canary, to: [1, 4])
    }
    try await fixture.move(to: [1, 4], through: slow)
    #expect(try await fixture.withdrawn(among: roots) == [2])
    #expect(try await fixture.withdrawn(among: roots, from: .canary) == [3])
  }

  @Test(
    "The head shows the rollback of a writer that keeps no ledger",
    arguments: [[1], [1, 4], [3, 2]] as [[UInt64]])
  func otherWriter(moves: [UInt64]) async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    let roots = try await fixture.roots()
    try await fixture.move(to: [1, 2])
    let stale = fixture.store.objects[ObjectName.ledger]
    try await fixture.move(to: moves)
    fixture.store.objects[ObjectName.ledger] = stale
    #expect(try await fixture.withdrawn(among: roots) == [moves.first == 1 ? 2 : 3])
  }

  @Test("A damaged or unsigned ledger stops every move but a rollback", arguments: [false, true])
  func damage(isUnsigned: Bool) async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    let roots = try await fixture.roots()
    try await fixture.move(to: [1, 2])
    let head = try await fixture.open().read().head
    let body = StoredLedger(HeadLedger(), at: head).encoded
    let unsigned = Envelope.seal(body, as: .ledger, id: head.id, keys: RepositoryKeys())
    fixture.store.objects[ObjectName.ledger] = isUnsigned ? unsigned : [1, 2, 3]
    #expect(try await repositoryFailure { try await fixture.move(to: [3]) } == .damaged)
    #expect(try await repositoryFailure { try await fixture.prune() } == .damaged)
    try await fixture.move(to: [1])
    fixture.store.objects[ObjectName.ledger] = nil
    try await fixture.move(to: [3, 4])
    #expect(try await fixture.withdrawn(among: roots) == [2])
  }

  @Test("After a rebuild, prunes keep every version until stable is back, and then those of the lost tags")
  func rebuild() async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    try await fixture.move(.canary, to: [1])
    try await fixture.move(to: [3])
    fixture.store.objects[ObjectName.head] = nil
    let rebuild = try await HeadRebuild(of: fixture.open(), isSingleWriter: false, now: 0)
    try await rebuild.write()
    #expect(rebuild.ledger.lostTags.map(\.version) == [1, 3])
    #expect(try await fixture.prune().removed.isEmpty)
    try await fixture.move(to: [3])
    try await fixture.prune()
    #expect(try await fixture.expectRestorable() == [1, 3, 4])
  }

  @Test("A key that has signed the repository is refused, also on a host that has never seen it")
  func formerKeys() async throws {
    var fixture = try await MaintainedRepository.withFourVersions()
    let first = try #require(fixture.keys.signing)
    func replace(by key: SigningKey) async throws {
      var keys = RepositoryKeys(signing: key, trusted: fixture.keys.signer)
      keys.spares = [key.verifyingKey]
      let repository = Repository(fixture.store, keys: keys, local: .none)
      try await KeyReplacement(of: repository, forgetting: [], meter: ScanMeter()).write()
      fixture.keys = RepositoryKeys(signing: key)
    }
    for _ in 0..<2 { try await replace(by: .generate()) }
    #expect(try await repositoryFailure { try await replace(by: first) } == .refused)
    #expect(try await fixture.expectRestorable() == [1, 2, 3, 4])
  }

  @Test("Versions that stable never named give way first", arguments: [false, true])
  func previews(isDaily: Bool) {
    let day: UInt64 = 86_400
    let ranks: [Bool?] = [true, true, nil, false, false, false]
    let versions: [RetentionPolicy.Candidate] = zip(UInt64(1)...6, ranks).map {
      var candidate = RetentionPolicy.Candidate(number: $0, time: $0 * day, keyspaces: [.default])
      candidate.isOnStable = $1
      return candidate
    }
    for (count, expected) in [(2, [2, 6]), (4, [1, 2, 3, 6]), (5, [1, 2, 3, 5, 6])] as [(Int, [UInt64])] {
      var policy = RetentionPolicy()
      if isDaily { policy.periods[.daily] = count } else { policy.last = count }
      #expect(policy.reasons(toKeep: versions, now: 6 * day).keys.sorted() == expected)
    }
  }

  @Test("Each backup keeps the ledger that its keyspace had")
  func backups() throws {
    var removed = ReleaseLedger()
    removed.wasStableRemoved = true
    var head = RepositoryHead(id: RepositoryID(high: 1, low: 2), isSingleWriter: false, token: 0)
    var ledger = HeadLedger()
    var changes: [Bool] = []
    let states = [ReleaseLedger(), removed, removed, ReleaseLedger()]
    for state in states {
      changes.append(ledger.add(backedUp: [.default: state], after: head))
      head = try head.adding(ObjectReference(naming: [], generation: head.generation), time: 0, token: 0)
    }
    #expect(changes == [false, true, false, true])
    #expect((1...4).map { ledger.releases(of: .default, inBackup: $0) } == states)
  }
}

extension MaintainedRepository {
  fileprivate func move(
    _ tag: VersionTag = .stable, to versions: [UInt64], through client: MemoryStore? = nil
  )
    async throws
  {
    for version in versions {
      let tags = RepositoryTags(of: open(client)) { _ in }
      _ = try await tags.tag(
        .number(version), RepositoryHead.Tagging(tag, moves: true), allowing: [.withdrawn])
    }
  }

  fileprivate func roots() async throws -> [UInt64: Digest] {
    let catalog = try await open().read()
    var roots: [UInt64: Digest] = [:]
    for version in catalog.head.versions {
      roots[version.number] = try await catalog.manifest(of: version).keyspaces[0].position.root
    }
    return roots
  }

  fileprivate func withdrawn(among roots: [UInt64: Digest], from channel: VersionTag = .stable) async throws
    -> [UInt64]
  {
    let releases = try await open().read().ledger().releases
    return roots.filter { releases.withdrawal(of: $0.value, from: channel) != nil }.keys.sorted()
  }
}
