import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Testing

@Suite struct RepackTests {
  private func open(_ store: MemoryStore) -> Repository {
    Repository(store, keys: RepositoryKeys(), local: .none)
  }

  @discardableResult
  private func prune(_ store: MemoryStore, forget: Set<UInt64> = []) async throws -> PruneResult {
    var policy = RetentionPolicy()
    (policy.grace, policy.forgottenVersions) = (0, forget)
    return try await Pruner(policy).prune(open(store).read(), now: 1 << 40)
  }

  /// Backs up some rounds of random changes, and forgets some of the versions. Every value occurs once.
  private func history(seed: UInt64, rounds: Int) async throws -> (MemoryStore, [ModelState]) {
    var random = SplitMix64(seed: seed)
    let (store, group) = (
      MemoryStore(), ModelGroup(["a": ["fixed": String(repeating: "x", count: 400)], "b": [:]])
    )
    _ = try await open(store).create(isSingleWriter: false)
    var (kept, forgotten) = ([ModelState](), Set<UInt64>())
    for round in 1...rounds {
      group.change { state in
        state["a"]?["round"] = "\(round)"
        for change in 0..<3 {
          let (name, key) = (
            Bool.random(using: &random) ? "a" : "b", "k\(Int.random(in: 0..<8, using: &random))"
          )
          state[name]?[key] = change == 2 ? nil : "value \(round).\(change)"
        }
      }
      _ = try await GroupBackup(of: group, to: open(store), options: BackupOptions(), observer: WarningLog())
        .run()
      if round < rounds, round == 1 || Bool.random(using: &random) {
        forgotten.insert(UInt64(round))
      } else {
        kept.append(group.state)
      }
    }
    try await prune(store, forget: forgotten)
    return (store, kept)
  }

  /// The values in all layers that the listed versions use, whether a later layer hides them or not.
  private func storedValues(in store: MemoryStore) async throws -> Set<String> {
    let catalog = try await open(store).read()
    var values = Set<String>()
    for version in catalog.head.versions {
      for keyspace in try await catalog.manifest(of: version).keyspaces {
        for count in keyspace.layers.indices {
          try await catalog.content(of: keyspace, lowestLayers: count + 1).forEachEntry { batch in
            values.formUnion(batch.map { String(decoding: $0.value, as: UTF8.self) })
          }
        }
      }
    }
    return values
  }

  @Test(
    "After a repack, the versions are the same, and the storage has no other value",
    arguments: 1...8 as ClosedRange<UInt64>)
  func removesDeadContent(seed: UInt64) async throws {
    let (store, kept) = try await history(seed: seed, rounds: 14)
    let listed = Set(kept.flatMap { $0.values.flatMap(\.values) })
    let dates = try await open(store).read().head.versions.map { [$0.number, $0.time] }
    #expect(try await storedValues(in: store).isStrictSuperset(of: listed))
    #expect(try await prune(store).deadBytes ?? 0 > 0)

    #expect(try await Repacker(open(store)) { _ in }.run() > 0)
    let result = try await prune(store)
    #expect(result.deadBytes == 0 && result.catalog.head.versions.map { [$0.number, $0.time] } == dates)
    #expect(try await restoredVersions(of: store) == kept)
    #expect(try await storedValues(in: store) == listed)
    #expect(
      try await RepositoryCheck.run(on: open(store), isQuick: false).objects
        == store.objects.count { $0.key.hasPrefix(ObjectReference.prefix) })
    #expect(try await Repacker(open(store)) { _ in }.run() == 0)
  }

  @Test("A kill, a lost reply or a prune at each request of a repack leaves every version restorable")
  func faults() async throws {
    let (original, kept) = try await history(seed: 3, rounds: 4)
    let counter = original.copy().client()
    _ = try await Repacker(open(counter)) { _ in }.run()
    for number in 1...counter.requests.count {
      for fault in [MemoryStore.Fault.killBefore(number), .killAfter(number), .lostReply(number)] {
        let store = original.copy()
        let client = store.client(fault: fault) { request in
          if request.number == number, fault == .lostReply(number) { try await prune(store) }
        }
        let count = try? await Repacker(open(client)) { _ in }.run()
        #expect(client.faultHappened && (count != nil || fault != .lostReply(number)), "\(fault)")
        try await prune(store)
        #expect(try await restoredVersions(of: store) == kept, "\(fault)")
      }
    }
  }
}
