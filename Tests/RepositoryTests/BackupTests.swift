import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Synchronization
import Testing

@Suite struct BackupTests {
  private static let first: ModelState = [
    "users": Dictionary(uniqueKeysWithValues: (0..<200).map { ("user/\($0)", "name \($0)") }),
    "orders": ["1": "book", "2": "lamp"], "empty": [:],
  ]

  private func backup(
    _ group: ModelGroup, to store: MemoryStore, keys: RepositoryKeys = RepositoryKeys(),
    warnings: WarningLog = WarningLog(), _ choose: (inout BackupOptions) -> Void = { _ in }
  ) -> GroupBackup {
    var options = BackupOptions()
    options.isContinuous = true
    choose(&options)
    return GroupBackup(
      of: group, to: Repository(store, keys: keys, local: .none), options: options, observer: warnings)
  }

  /// A repository with one version, and a group that has changed since.
  private func prepared(keys: RepositoryKeys = RepositoryKeys()) async throws -> (MemoryStore, ModelGroup) {
    let (store, group) = (MemoryStore(), ModelGroup(Self.first, index: 5))
    _ = try await Repository(store, keys: keys, local: .none).create(isSingleWriter: false)
    _ = try await backup(group, to: store, keys: keys).run()
    group.change { state in
      state["users"]?["user/7"] = nil
      state["users"]?["user/8"] = "renamed"
      state["new"] = ["k": "v"]
    }
    return (store, group)
  }

  @Test(
    "every version holds the state of its round, through merges, new bases and restarts",
    arguments: [1, 2] as [UInt64])
  func rounds(seed: UInt64) async throws {
    var random = SplitMix64(seed: seed)
    let (store, group) = try await prepared()
    var (running, expected, layers) = (backup(group, to: store), [Self.first], [Int]())
    for round in 0..<30 {
      if round % 11 == 10 { running = backup(group, to: store) }
      group.change { state in
        for number in 0..<(round == 20 ? 800 : 4) {
          let key = "user/\(Int.random(in: 0..<250, using: &random))"
          state["users"]?[key] = round == 20 || number == 3 ? nil : "round \(round)"
        }
      }
      layers.append(try #require(try await running.run().manifest?[KeyspaceName("users")!]).layers.count)
      expected.append(group.state)
    }
    #expect(try await restoredVersions(of: store) == expected)
    #expect(zip(layers, layers.dropFirst()).contains { $1 < $0 && $1 > 1 }, "no merge in \(layers)")
    #expect(layers[20] == 1, "no new base in \(layers)")
  }

  @Test("an idle round makes no request, and a changed one reads only the head and the turn")
  func requests() async throws {
    let (store, group) = try await prepared()
    let client = store.client()
    let running = backup(group, to: client)
    _ = try await running.run()
    let before = client.requests.count
    group.change { _ in }
    #expect(try await !running.run().isNew)
    #expect(client.requests.count == before)
    group.change { $0["users"]?["user/9"] = "again" }
    #expect(try await running.run().changed == [KeyspaceName("users")!])
    #expect(
      Set(client.requests[before...].filter { $0.method != .put }.map(\.name)) == [
        ObjectName.head, ObjectName.turn,
      ])
  }

  @Test(
    "a kill or a lost message at each request leaves every listed version restorable, and the next backup succeeds"
  )
  func faults() async throws {
    let (original, group) = try await prepared()
    let counted = original.copy()
    _ = try await backup(group, to: counted).run()
    for number in 1...counted.requests.count {
      for fault in [
        MemoryStore.Fault.killBefore(number), .killAfter(number), .lostReply(number), .lostRequest(number),
      ] {
        let store = original.copy()
        let client = store.client(fault: fault)
        let result = try? await backup(group, to: client).run()
        #expect(client.faultHappened, "\(fault)")
        let versions = try await restoredVersions(of: store)
        #expect(
          versions == [Self.first, group.state] || result == nil && versions == [Self.first], "\(fault)")
        if fault == .lostReply(number) { #expect(result?.isNew == true, "\(fault)") }
        _ = try await backup(group, to: store).run()
        #expect(try await restoredVersions(of: store) == [Self.first, group.state], "\(fault)")
      }
    }
  }

  @Test("a writer that is overtaken at any request starts again, and refers to none of its earlier objects")
  func race() async throws {
    let (original, _) = try await prepared()
    var restarts = 0
    for number in 1... {
      let (store, group) = (original.copy(), try await prepared().1)
      let overtaken = Mutex<ModelState?>(nil)
      let client = store.client { request in
        guard request.number == number else { return }
        group.change { $0["orders"]?["3"] = "rival" }
        _ = try await backup(group, to: store).run()
        overtaken.withLock { $0 = group.state }
        group.change { $0["orders"]?["4"] = "last" }
      }
      let warnings = WarningLog()
      _ = try await backup(group, to: client, warnings: warnings).run()
      guard let rival = overtaken.withLock({ $0 }) else { break }
      restarts += warnings.all.count { $0.contains("starting again") }
      // A prune after the rival's swap could have deleted all that the first attempt wrote.
      let catalog = try await Repository(store, keys: RepositoryKeys(), local: .none).read()
      let (rivals, latest) = (
        try await catalog.manifest(at: .number(2)), try await catalog.manifest(at: .latest)
      )
      for layer in latest.keyspaces.flatMap(\.layers)
      where !rivals.keyspaces.flatMap(\.layers).contains(layer) {
        #expect(
          try await catalog.objects(of: layer).allSatisfy { $0.generation == catalog.head.generation - 1 })
      }
      #expect(try await restoredVersions(of: store) == [Self.first, rival, group.state], "request \(number)")
    }
    #expect(restarts >= 3)
  }

  @Test("content with another root than the view's is not published")
  func wrongRoot() async throws {
    let (store, group) = try await prepared()
    let lying = ModelGroup(group.state, index: 9, servesWrongContent: true)
    let failure = await #expect(throws: ClientFailure.self) { try await backup(lying, to: store).run() }
    #expect(failure?.kind == .verification)
    #expect(try await restoredVersions(of: store) == [Self.first])
  }

  @Test(
    "a head with a wrong or removed signature is never signed again", arguments: [false, true], [false, true])
  func forgedHead(isSigned: Bool, isRunning: Bool) async throws {
    let keys = RepositoryKeys(signing: SigningKey.generate())
    let (store, group) = try await prepared(keys: keys)
    let client = store.client()
    let running = backup(group, to: client, keys: keys)
    if isRunning { _ = try await running.run() }
    let forgery = try await prepared(keys: RepositoryKeys(signing: isSigned ? SigningKey.generate() : nil)).0
    store.objects = store.objects.merging(forgery.objects) { $1 }
    let objects = store.objects
    group.change { $0["new"]?["k"] = "w" }
    for _ in 0..<2 {
      let failure = await #expect(throws: RepositoryError.self) { try await running.run() }
      #expect(failure?.code == .untrusted)
    }
    #expect(store.objects == objects)
  }

  @Test("--after-restore accepts one rollback, and not the next")
  func rollback() async throws {
    let (store, _) = try await prepared()
    let restored = ModelGroup(Self.first, index: 3)
    let failure = await #expect(throws: ClientFailure.self) { try await backup(restored, to: store).run() }
    #expect(failure?.reason == .historyLost)
    let running = backup(restored, to: store) { $0.acceptsNewHistory = true }
    #expect(try await running.run().isNew)
    _ = try await backup(ModelGroup([:], index: 50), to: store).run()
    restored.change { $0["orders"] = [:] }
    await #expect(throws: ClientFailure.self) { try await running.run() }
  }

  private func latestState(of store: MemoryStore) async throws -> ModelState? {
    let copy = store.copy()
    let catalog = try await Repository(copy, keys: RepositoryKeys(), local: .none).read()
    _ = try await catalog.replaceVersions(Array(catalog.head.versions.suffix(1)), retired: [])
    return try await restoredVersions(of: copy).last
  }

  @Test(
    "a backup notices each lost object of the latest version, also while nothing changes, and replaces it")
  func lostObjects() async throws {
    let (original, group) = (try await prepared().0, ModelGroup(Self.first, index: 5))
    for name in original.objects.keys where name.hasPrefix(ObjectReference.prefix) {
      let (store, warnings) = (original.copy(), WarningLog())
      let running = backup(group, to: store, warnings: warnings) { $0.checkPeriod = .zero }
      #expect(try await !running.run().isNew)
      store.objects[name] = nil
      #expect(try await running.run().isNew, "\(name)")
      #expect(warnings.all.count { $0.contains("v1 cannot be restored") && $0.contains(name) } == 1)
      #expect(try await latestState(of: store) == Self.first, "\(name)")
      #expect(try await !running.run().isNew)
    }
  }

  @Test("--full gets past a lost manifest, and still refuses another history")
  func lostManifest() async throws {
    let (store, group) = try await prepared()
    _ = try await backup(group, to: store).run()
    let versions = try await Repository(store, keys: RepositoryKeys(), local: .none).read().head.versions
    store.objects[versions[1].manifest.name] = nil
    let failure = await #expect(throws: RepositoryError.self) { try await backup(group, to: store).run() }
    #expect(failure?.detail.hasSuffix("--full") == true)
    await #expect(throws: ClientFailure.self) {
      try await backup(ModelGroup([:], index: 1), to: store) { $0.isFull = true }.run()
    }
    let bare = store.copy()
    _ = try await backup(group, to: store) { $0.isFull = true }.run()
    #expect(try await latestState(of: store) == group.state)

    bare.objects[versions[0].manifest.name] = nil
    await #expect(throws: RepositoryError.self) {
      try await backup(group, to: bare) { $0.isFull = true }.run()
    }
    _ = try await backup(group, to: bare) { ($0.isFull, $0.acceptsNewHistory) = (true, true) }.run()
    #expect(try await latestState(of: bare) == group.state)
  }

  @Test("a keyspace that was wiped and written again warns, and so does a version from the future")
  func wipedKeyspace() async throws {
    let (store, group) = try await prepared()
    let catalog = try await Repository(store, keys: RepositoryKeys(), local: .none).read()
    let latest = try #require(try await catalog.latestManifest())
    _ = try await catalog.publish(latest.keyspaces, origin: latest.origin, time: 1 << 34, message: "")
    group.change { $0["users"] = ["user/new": "name"] }
    let warnings = WarningLog()
    _ = try await backup(group, to: store, warnings: warnings).run()
    try #require(warnings.all.count == 2)
    #expect(warnings.all[0].contains("1 of the 200 entries") && warnings.all[1].contains("future"))
  }

  @Test("--full needs no earlier object")
  func full() async throws {
    let (store, group) = try await prepared()
    let catalog = try await Repository(store, keys: RepositoryKeys(), local: .none).read()
    for layer in try #require(try await catalog.latestManifest()).keyspaces.flatMap(\.layers) {
      for object in try await catalog.objects(of: layer) { store.objects[object.name] = nil }
    }
    await #expect(throws: (any Error).self) { try await restoredVersions(of: store) }
    let client = store.client()
    _ = try await backup(group, to: client) { $0.isFull = true }.run()
    #expect(client.requests.count { $0.method == .get && !ObjectName.isMutable($0.name) } == 1)
    let next = try await Repository(store, keys: RepositoryKeys(), local: .none).read()
    _ = try await next.replaceVersions(Array(next.head.versions.suffix(1)), retired: [])
    #expect(try await restoredVersions(of: store) == [group.state])
  }
}
