import StreamDiffCore
import StreamDiffRepository
import Testing

@Suite struct RepositoryCheckTests {
  @Test("A check reads each object once", arguments: [false, true])
  func intact(isEncrypted: Bool) async throws {
    let fixture = try await MaintainedRepository.withFourVersions(isEncrypted: isEncrypted)
    let client = fixture.store.client()
    let result = try await RepositoryCheck.run(on: fixture.open(client), isQuick: false)
    #expect(result.damages.isEmpty && result.objects == fixture.objectNames.count)
    #expect(client.requests.map(\.name).sorted() == [ObjectName.head] + fixture.objectNames)
  }

  enum Fault: CaseIterable { case flipped, missing, shortened }

  @Test("Each damaged object is named, with exactly the versions that need it", arguments: Fault.allCases)
  func damage(fault: Fault) async throws {
    let original = try await MaintainedRepository.withFourVersions(isEncrypted: true)
    for name in original.objectNames {
      let without = original.copy()
      without.store.objects[name] = nil
      let catalog = try await without.open().read()
      var affected: [UInt64] = []
      for version in catalog.head.versions where (try? await without.read(version, of: catalog)) == nil {
        affected.append(version.number)
      }
      let fixture = original.copy()
      switch fault {
      case .flipped: fixture.store.objects[name]?[0] ^= 1
      case .missing: fixture.store.objects[name] = nil
      case .shortened: fixture.store.objects[name]?.removeLast()
      }
      for isQuick in fault == .flipped ? [false] : [false, true] {
        let result = try await RepositoryCheck.run(on: fixture.open(), isQuick: isQuick)
        #expect(result.damages.map(\.object) == [name] && result.damagedVersions == affected)
      }
    }
  }

  @Test("A root that the layers do not have is damage, and a wrong patch spares its version")
  func contradictions() async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    var catalog = try await fixture.open().read()
    var keyspace = try #require(try await catalog.latestManifest()?.keyspaces.first)
    let root = keyspace.position.root
    keyspace.patches = [
      try await withUploads(to: fixture.store) {
        try await catalog.writePatch([1], from: root, to: root, uploader: $0)
      }
    ]
    catalog = try await catalog.publish([keyspace], origin: .push, time: 5, message: "").catalog
    keyspace.layers.removeLast()
    _ = try await catalog.publish([keyspace], origin: .push, time: 6, message: "")
    let result = try await RepositoryCheck.run(on: fixture.open(), isQuick: false)
    #expect(
      result.damages.map(\.isInPatch) == [true, false] && result.damages.map(\.versions) == [[5, 6], [6]])
    #expect(result.damagedVersions == [6])
  }

  @Test("A prune during a check is no damage, and an outage is an error")
  func disturbances() async throws {
    let fixture = try await MaintainedRepository.withFourVersions()
    await #expect(throws: MemoryStore.Killed.self) {
      try await RepositoryCheck.run(
        on: fixture.open(fixture.store.client(fault: .killBefore(4))), isQuick: false)
    }
    let client = fixture.store.client { if $0.number == 2 { try await fixture.prune() } }
    #expect(try await RepositoryCheck.run(on: fixture.open(client), isQuick: false).damages.isEmpty)
    #expect(try await fixture.expectRestorable() == [4])
  }
}

@Suite struct HeadRebuildTests {
  private func rebuild(_ fixture: MaintainedRepository) async throws -> HeadRebuild {
    let rebuild = try await HeadRebuild(of: fixture.open(), isSingleWriter: false, now: 0)
    try await rebuild.write()
    return rebuild
  }

  @Test(
    "A lost or damaged head is rebuilt, and earlier readers and writers go on",
    arguments: [nil, [], [1]] as [[UInt8]?])
  func lost(head: [UInt8]?) async throws {
    var fixture = try await MaintainedRepository.withFourVersions(isEncrypted: true)
    try await fixture.prune(last: 3)
    let reader = fixture.open()
    _ = try await reader.read()
    fixture.store.objects[ObjectName.head] = head
    #expect(try await rebuild(fixture).omissions.isEmpty)
    try await fixture.publish(isBase: false)
    #expect(try await reader.read().head.versions.count == 4)
    #expect(try await fixture.expectRestorable() == [2, 3, 4, 5])
  }

  @Test("A rebuild leaves out the loser of a race, incomplete versions and manifests of other keys")
  func omissions() async throws {
    var fixture = try await MaintainedRepository.withFourVersions()
    let catalog = try await fixture.open().read()
    let loser = fixture.store.client {
      if $0.method == .put, $0.name == ObjectName.head { throw MemoryStore.Killed() }
    }
    await #expect(throws: MemoryStore.Killed.self) {
      try await fixture.write(isBase: false, through: loser, label: "lost")
    }
    for _ in 5...6 { try await fixture.publish(isBase: false) }
    var forged = try await catalog.manifest(of: catalog.head.versions[0])
    forged.version = 9
    let stored = Envelope.seal(forged.encoded, as: .manifest, id: catalog.head.id, keys: RepositoryKeys())
    fixture.store.objects[ObjectReference(naming: stored, generation: 9).name] = stored
    let second = try await catalog.manifest(of: catalog.head.versions[1])
    fixture.store.objects[second.keyspaces[0].layers[1].table[0].name] = nil
    fixture.store.objects[ObjectName.head] = nil
    #expect(try await rebuild(fixture).omissions.count == 3)
    #expect(try await fixture.expectRestorable() == [1, 3, 4, 5, 6])
  }

  @Test("A rebuild needs the repository's key, and replaces no intact head")
  func refusals() async throws {
    var fixture = try await MaintainedRepository.withFourVersions()
    #expect(try await repositoryFailure { try await rebuild(fixture) } == .refused)
    let own = fixture.keys
    fixture.keys = RepositoryKeys(signing: .generate())
    #expect(try await repositoryFailure { try await rebuild(fixture) } == .untrusted)
    fixture.store.objects[ObjectName.head] = nil
    #expect(try await repositoryFailure { try await rebuild(fixture) } == .untrusted)
    for keys in [RepositoryKeys(), RepositoryKeys(trusted: own.signer)] {
      fixture.keys = keys
      #expect(try await repositoryFailure { try await rebuild(fixture) } == .refused)
    }
    #expect(fixture.store.objects[ObjectName.head] == nil)
  }
}
