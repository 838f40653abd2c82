import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Synchronization
import Testing

@Suite struct UploadTests {
  private static let small: ModelState = ["data": ["a": "1"]]
  /// Fills three packs, which compress to almost nothing.
  private static let large: ModelState = [
    "data": Dictionary(
      uniqueKeysWithValues: (10..<46).map { ("k\($0)", "\($0)" + String(repeating: "x", count: 500_000)) })
  ]

  /// A repository with the version `small`, and a machine that uploads `large` to it.
  private struct Machine {
    let store = MemoryStore()
    let directory: TestDirectory
    let keys: RepositoryKeys
    let group = ModelGroup(UploadTests.large, index: 2)

    init(isEncrypted: Bool = false) async throws {
      directory = try TestDirectory()
      keys = RepositoryKeys(encryption: isEncrypted ? .generate() : nil)
      _ = try await open(store).create(isSingleWriter: false)
      try await backUp(ModelGroup(UploadTests.small), through: store)
    }

    func open(_ client: MemoryStore) -> Repository {
      Repository(client, keys: keys, local: LocalState(stateDirectory: directory.path, cacheDirectory: nil))
    }

    func backUp(_ source: ModelGroup? = nil, through client: MemoryStore) async throws {
      var options = BackupOptions()
      options.writesPatches = false
      _ = try await GroupBackup(
        of: source ?? group, to: open(client), options: options, observer: WarningLog()
      )
      .run()
    }

    /// Stores all layers, and fails at the manifest.
    func interrupt() async throws {
      let puts = Mutex(0)
      let failing = store.client { request in
        guard request.method == .put, puts.withLock({ exchange(&$0, with: $0 + 1) }) == 5 else { return }
        throw MemoryStore.Killed()
      }
      await #expect(throws: MemoryStore.Killed.self) { try await backUp(through: failing) }
    }

    @discardableResult
    func prune() async throws -> PruneResult {
      try await Pruner(RetentionPolicy()).prune(open(store).read(), now: 1 << 40)
    }

    var versions: [ModelState] {
      get async throws { try await restoredVersions(of: store, keys: keys) }
    }
  }

  private func objectPuts(of client: MemoryStore) -> Int {
    client.requests.count { $0.method == .put && $0.name.hasPrefix(ObjectReference.prefix) }
  }

  @Test("a second attempt sends no pack again, unless it was lost or the head has changed", arguments: 0..<4)
  func resumes(variant: Int) async throws {
    let machine = try await Machine(isEncrypted: variant == 1)
    let before = Set(machine.store.objects.keys)
    try await machine.interrupt()
    if variant == 2 {
      for name in machine.store.objects.keys where !before.contains(name) {
        machine.store.objects[name]?.removeLast()
      }
    }
    if variant == 3 { #expect(try await machine.prune().deletedObjects == 5) }
    let client = machine.store.client()
    try await machine.backUp(through: client)
    // The index, the table and the manifest are always new.
    #expect(objectPuts(of: client) == (variant < 2 ? 3 : 6))
    #expect(try await machine.versions == [Self.small, Self.large])
  }

  @Test("a pack is not used again if its source has changed, so no removed value is published")
  func changedSource() async throws {
    let machine = try await Machine()
    try await machine.interrupt()
    machine.group.change { $0["data"]?["k10"] = String(repeating: "y", count: 500_002) }
    let client = machine.store.client()
    try await machine.backUp(through: client)
    #expect(objectPuts(of: client) == 4)
    #expect(try await machine.versions == [Self.small, machine.group.state])
  }

  @Test("a kill, a lost reply or a prune at each request of a resumed upload leaves every version restorable")
  func faults() async throws {
    for number in 1... {
      var happened = 0
      for fault in [MemoryStore.Fault.killAfter(number), .lostReply(number)] {
        let machine = try await Machine()
        try await machine.interrupt()
        let store = machine.store
        let client = store.client(fault: fault) { request in
          guard fault == .lostReply(number), request.number == number else { return }
          _ = try await Pruner(RetentionPolicy()).prune(
            Repository(store, keys: RepositoryKeys(), local: .none).read(), now: 1 << 40)
        }
        try? await machine.backUp(through: client)
        if client.faultHappened { happened += 1 }
        if number.isMultiple(of: 2) { try await machine.prune() }
        try await machine.backUp(through: store)
        try await machine.prune()
        #expect(try await machine.versions == [Self.small, Self.large], "\(fault)")
      }
      if happened == 0 { return #expect(number > 8) }
      #expect(happened == 2)
    }
  }

  @Test(
    "an upload that fills the storage deletes its objects, but not those of another writer with the same content"
  )
  func fullStorage() async throws {
    for refused in 0..<7 {
      let machine = try await Machine()
      let rival = Repository(
        machine.store.client {
          if $0.method == .put, $0.name == ObjectName.head { throw MemoryStore.Killed() }
        }, keys: machine.keys, local: .none)
      _ = try? await GroupBackup(
        of: machine.group, to: rival, options: BackupOptions(), observer: WarningLog()
      ).run()
      let before = machine.store.objects
      let puts = Mutex(0)
      let client = machine.store.client { request in
        guard request.method == .put, puts.withLock({ exchange(&$0, with: $0 + 1) }) >= refused else {
          return
        }
        throw ObjectStoreError.full("quota")
      }
      await #expect(throws: ObjectStoreError.full("quota")) { try await machine.backUp(through: client) }
      #expect(machine.store.objects == before, "put \(refused)")
    }
  }

  @Test("objects that an unanswered swap names are never deleted, because the swap may still arrive")
  func swapInFlight() async throws {
    let machine = try await Machine()
    let killed = machine.store.client {
      if $0.method == .put, $0.name == ObjectName.head { throw MemoryStore.Killed() }
    }
    await #expect(throws: MemoryStore.Killed.self) { try await machine.backUp(through: killed) }
    let before = machine.store.objects
    let full = machine.store.client { if $0.method == .put { throw ObjectStoreError.full("quota") } }
    await #expect(throws: ObjectStoreError.full("quota")) { try await machine.backUp(through: full) }
    #expect(full.requests.contains { $0.method == .delete })
    #expect(machine.store.objects == before)
  }

  @Test("a prune frees a full storage of an upload that was killed on this machine")
  func pruneWhenFull() async throws {
    let machine = try await Machine()
    let before = Set(machine.store.objects.keys)
    try await machine.interrupt()
    let client = machine.store.client { [store = machine.store] in
      if $0.method == .put, store.objects.count > before.count { throw ObjectStoreError.full("quota") }
    }
    _ = try await Pruner(RetentionPolicy()).prune(machine.open(client).read(), now: 1 << 40)
    #expect(client.requests.count { $0.method == .put } == 2)
    #expect(Set(machine.store.objects.keys) == before)
    #expect(try await machine.versions == [Self.small])
  }
}
