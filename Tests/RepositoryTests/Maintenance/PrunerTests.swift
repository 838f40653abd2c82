import StreamDiffCore
import StreamDiffRepository
import Synchronization
import Testing

@Suite struct PrunerTests {
  @Test(
    "A prune deletes what a dry run announces: unused objects, but not foreign files or those of a running writer"
  )
  func deletions() async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    let orphan = ObjectReference(naming: [1], generation: 2).name
    let strangers = ["README", "objects/notes.txt", "objects/02-\(SHA256.digest([1]))", "old/\(orphan)"]
    let running = ObjectReference(naming: [2], generation: 6).name
    for name in strangers + [orphan, running] { fixture.store.objects[name] = [1] }
    let before = fixture.store.objects

    let planned = try await fixture.prune(isDryRun: true)
    #expect(fixture.store.objects == before)
    let result = try await fixture.prune()
    let deleted = Set(before.keys).subtracting(fixture.store.objects.keys)
    #expect(try await fixture.expectRestorable() == [4])
    #expect(deleted.contains(orphan) && deleted.isDisjoint(with: strangers + [running]))
    #expect([planned.deletedObjects, result.deletedObjects] == [deleted.count, deleted.count])
    #expect(result.foreignObjects == strangers.count)
    let needed = try await RepositoryCheck.run(on: fixture.open(), isQuick: true).objects
    #expect(fixture.objectNames.count { ObjectReference.generation(ofName: $0) != nil } == needed + 1)

    // That writer has not taken the turn, so the next prune replaces the head to delete its upload.
    let (announced, second) = (try await fixture.prune(isDryRun: true), try await fixture.prune())
    #expect(second.changedHead && [announced.deletedObjects, second.deletedObjects] == [1, 1])
    let again = try await fixture.prune()
    #expect(!again.changedHead && again.deletedObjects == 0)
  }

  @Test("A removed version stays readable for its grace period")
  func grace() async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    let reader = try await fixture.open().read()
    for now in [100, 159, 0] as [UInt64] {
      #expect(try await fixture.prune(grace: 60, now: now).deletedObjects == 0)
    }
    #expect(try await fixture.read(reader.head.versions[0], of: reader) == fixture.expected[1])
    let result = try await fixture.prune(grace: 60, now: 160)
    #expect(result.deletedObjects > 0 && result.catalog.head.retired.isEmpty)
    #expect(try await fixture.expectRestorable() == [4])
  }

  @Test("Between the rounds of a backup, a prune with nothing to remove makes no request")
  func idle() async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    var policy = RetentionPolicy()
    policy.last = 2
    let (pruner, client) = (Pruner(policy), fixture.store.client())
    let first = try await pruner.prune(fixture.open(client).read(), now: 100, onlyIfDue: true)
    let requests = client.requests.count
    let second = try await pruner.prune(first.catalog, now: 101, onlyIfDue: true)
    #expect(first.changedHead && !second.changedHead && client.requests.count == requests)
  }

  @Test(
    "A kill or a lost message at any request leaves every version restorable, and the next prune finishes the work"
  )
  func faults() async throws {
    let original = try await MaintainedRepository.withFourVersions()
    let clean = original.copy()
    let counter = clean.store.client()
    try await clean.prune(through: counter)
    #expect(counter.requests.contains { $0.method == .delete })
    for number in 1...counter.requests.count {
      for fault in [
        MemoryStore.Fault.killBefore(number), .killAfter(number), .lostReply(number), .lostRequest(number),
      ] {
        let fixture = original.copy()
        let client = fixture.store.client(fault: fault)
        do { try await fixture.prune(through: client) } catch is MemoryStore.Killed {}
        #expect(client.faultHappened, "\(fault)")
        #expect([[1, 2, 3, 4], [4]].contains(try await fixture.expectRestorable("\(fault)")))
        try await fixture.prune()
        #expect(fixture.objectNames == clean.objectNames, "\(fault)")
      }
    }
  }

  @Test("A version that is published before any request of a prune survives it", arguments: [false, true])
  func writerDuringPrune(isBase: Bool) async throws {
    let original = try await MaintainedRepository.withFourVersions()
    let counter = original.store.copy().client()
    try await original.prune(through: counter)
    for number in 1...counter.requests.count {
      var fixture = original.copy()
      let written = Mutex<MaintainedRepository.Entries?>(nil)
      let client = fixture.store.client { [fixture] request in
        guard request.number == number else { return }
        let entries = try await fixture.write(isBase: isBase, through: fixture.store).1
        written.withLock { $0 = entries }
      }
      try await fixture.prune(through: client)
      let entries = written.withLock { $0 }
      try #require(entries != nil)
      fixture.expected[5] = entries
      #expect(try await fixture.expectRestorable("request \(number)").last == 5)
    }
  }

  @Test(
    "A prune before any request of a writer makes it fail or leaves its version intact", arguments: [1, 4])
  func pruneDuringWrite(last: Int) async throws {
    let original = try await MaintainedRepository.withFourVersions()
    let counter = original.store.copy().client()
    _ = try await original.write(isBase: false, through: counter)
    var conflicts = 0
    for number in 1...counter.requests.count {
      var fixture = original.copy()
      let client = fixture.store.client { [fixture] request in
        if request.number == number { try await fixture.prune(last: last) }
      }
      do {
        fixture.expected[5] = try await fixture.write(isBase: false, through: client).1
      } catch let error as RepositoryError where error.code == .conflict {
        conflicts += 1
        try await fixture.publish(isBase: false)
      }
      #expect(try await fixture.expectRestorable("request \(number)").last == 5)
    }
    // A prune that removes no version leaves the head alone until the writer has stored an object.
    let firstPut = try #require(counter.requests.first { $0.method == .put }).number
    #expect(
      last == 4
        ? (1...counter.requests.count - firstPut + 1).contains(conflicts)
        : conflicts == counter.requests.count - 1)
  }

  @Test("A head with a wrong or removed signature prunes nothing", arguments: [false, true])
  func forgedHead(isSigned: Bool) async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    let head = try await fixture.open().read().head
    let shortened = head.keeping([head.versions[0]], retired: [], token: 1)
    fixture.store.objects[ObjectName.head] = Envelope.seal(
      shortened.encoded, as: .head, id: head.id, keys: RepositoryKeys(signing: isSigned ? .generate() : nil))
    let before = fixture.store.objects
    #expect(try await repositoryFailure { try await fixture.prune() } == .untrusted)
    #expect(fixture.store.objects == before)
  }

  @Test("While the newest version lacks an object, a prune removes no other version")
  func incompleteNewest() async throws {
    let original = try await MaintainedRepository.withFourVersions()
    let catalog = try await original.open().read()
    for layer in try await catalog.manifest(at: .latest).keyspaces[0].layers {
      for object in try await catalog.objects(of: layer) {
        let fixture = original.copy()
        fixture.store.objects[object.name] = nil
        let before = fixture.store.objects
        #expect(try await repositoryFailure { try await fixture.prune() } == .damaged)
        #expect(fixture.store.objects == before)
      }
    }
  }

  @Test("A pruner that remembers earlier versions deletes what a new one would")
  func continuous() async throws {
    var fixture = try await MaintainedRepository.withFourVersions()
    var policy = RetentionPolicy()
    (policy.last, policy.grace, policy.periods) = (2, 2, [.yearly: 2])
    let pruner = Pruner(policy)
    for now in 5..<20 as Range<UInt64> {
      try await fixture.publish(isBase: now % 5 == 0)
      let fresh = fixture.copy()
      _ = try await Pruner(policy).prune(fresh.open().read(), now: now)
      _ = try await pruner.prune(fixture.open().read(), now: now)
      #expect(fixture.objectNames == fresh.objectNames)
      #expect(try await fixture.expectRestorable() == [1, now - 1, now])
    }
  }

  @Test("A repository that has outgrown one listing can still be pruned")
  func largeListing() async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    let clean = fixture.copy()
    try await clean.prune()
    let client = fixture.store.client { [address = fixture.store.address] request in
      if request.method == .list, ["", "objects/1"].contains(request.name) { throw address.tooManyObjects }
    }
    try await fixture.prune(through: client)
    #expect(client.requests.contains { $0.name == "objects/1-" })
    #expect(fixture.objectNames == clean.objectNames)
  }

  @Test("The public key allows only a dry run")
  func publicKey() async throws {
    var fixture = try await MaintainedRepository.withFourVersions()
    fixture.keys = RepositoryKeys(trusted: fixture.keys.signer)
    fixture.store.objects[ObjectReference(naming: [1], generation: 1).name] = [1]
    let before = fixture.store.objects
    #expect(try await fixture.prune(isDryRun: true).removed.count == 3)
    #expect(try await repositoryFailure { try await fixture.prune(last: 4) } == .refused)
    #expect(fixture.store.objects == before)
  }

  @Test(
    "An unreadable manifest or table stops a prune until the user gives its version up",
    arguments: [false, true])
  func unreadable(isTable: Bool) async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    let catalog = try await fixture.open().read()
    let second = catalog.head.versions[1]
    let table = try await catalog.manifest(of: second).keyspaces[0].layers[1].table[0]
    fixture.store.objects[(isTable ? table : second.manifest).name]?[8] ^= 1
    let before = fixture.store.objects
    #expect(try await repositoryFailure { try await fixture.prune(last: 3) } == .damaged)
    #expect(try await repositoryFailure { try await fixture.prune(forget: [4]) } == .refused)
    #expect(try await repositoryFailure { try await fixture.prune(forget: [5]) } == .notFound)
    #expect(fixture.store.objects == before)
    try await fixture.prune(last: 0, grace: 60, forget: [2])
    #expect(try await fixture.expectRestorable() == [1, 3, 4])
  }
}
