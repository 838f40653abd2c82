import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Testing

@Suite("Backups of a server with rotten values")
struct DamagedBackupTests {
  private let group = RottingGroup()
  private let store = MemoryStore()
  private let warnings = WarningLog()

  private var repository: Repository { Repository(store, keys: RepositoryKeys(), local: .none) }

  init() async throws { _ = try await repository.create(isSingleWriter: false) }

  private func backup(isFull: Bool = false) -> GroupBackup {
    var options = BackupOptions()
    options.isContinuous = true
    options.isFull = isFull
    return GroupBackup(of: group, to: repository, options: options, observer: warnings)
  }

  private func publish(_ entries: [String: String], as tag: String? = nil) {
    group.change { state in
      state.versions.append(entries)
      if let tag { state.tags[tag] = state.versions.count }
    }
  }

  private func savedHistory(_ result: BackupResult) async throws -> TaggedHistory {
    let entry = try #require(result.manifest?[RottingGroup.name])
    return try #require(try await repository.read().historyTable(of: entry)).history
  }

  /// Computes the root of every version in every backup from its values.
  private func expectIntactRepository() async throws {
    #expect(try await RepositoryCheck.run(on: repository, isQuick: false).damages == [])
  }

  private func changeAtRandom(_ state: inout RottingGroup.State, using random: inout SplitMix64) {
    switch Int.random(in: 0..<10, using: &random) {
    case 0..<4:
      var entries = state.versions.last!
      entries["key \(Int.random(in: 0..<5, using: &random))"] = nil
      entries["key \(Int.random(in: 0..<5, using: &random))"] = "value \(state.index)"
      state.versions.append(entries)
    case 4: state.versions.append(state.versions.randomElement(using: &random)!)
    case 5..<8:
      let tag = ["stable", "beta", "canary"].randomElement(using: &random)!
      state.tags[tag] = (1...state.versions.count).suffix(6).randomElement(using: &random)
    default:
      let values = state.versions.suffix(3).flatMap { $0.values.sorted() }
      state.rotten = Set(values.shuffled(using: &random).prefix(3))
    }
  }

  @Test(
    "a backup has every version that is whole on the server or in the repository, and names the others",
    arguments: [1, 2, 3] as [UInt64])
  func randomHistories(seed: UInt64) async throws {
    var random = SplitMix64(seed: seed)
    publish(["key 0": "first"], as: "stable")
    var last = try await savedHistory(backup().run())
    var storedRoots: Set = [last.head.root]
    var incompleteBackups = 0
    for round in 1...30 {
      for _ in 0..<4 { group.change { changeAtRandom(&$0, using: &random) } }
      let result = try await backup(isFull: round.isMultiple(of: 7)).run()
      let (state, saved) = (group.state, try await savedHistory(result))
      let history = state.history
      for version in history.versions where state.isWhole(version) || storedRoots.contains(version.root) {
        #expect(saved.includes(TaggedHistory(of: [version], keep: 1)!), "\(version.number) in round \(round)")
      }
      #expect(result.gaps.isEmpty == (saved == history))
      #expect(result.gaps.affectingRestore(withVersions: false).isEmpty == (saved.head == history.head))
      #expect(saved.head.number >= last.head.number)
      if !result.gaps.isEmpty { incompleteBackups += 1 }
      storedRoots.formUnion(saved.versions.map(\.root))
      last = saved
    }
    #expect(incompleteBackups > 0 && warnings.all.contains { $0.contains("own copy") })
    try await expectIntactRepository()
  }

  @Test("layers are merged although the server has lost one of their values")
  func merges() async throws {
    publish(["library": "shared", "page": "0"])
    let running = backup()
    _ = try await running.run()
    group.change { $0.rotten = ["shared"] }
    for page in 1...12 {
      publish(["library": "shared", "page": "\(page)"])
      let result = try await running.run()
      #expect(result.gaps.isEmpty)
      #expect(try #require(result.manifest?[RottingGroup.name]).layers.count < 8)
    }
    #expect(group.state.failedPulls > 0)
    try await expectIntactRepository()
  }

  @Test("a continuous backup pauses only for the damaged version, and writes nothing while it is idle")
  func pause() async throws {
    publish(["page": "first"], as: "stable")
    publish(["page": "rotten"], as: "beta")
    group.change { $0.rotten = ["rotten"] }
    let running = backup()
    #expect(try await running.run().gaps.encoded() == "site:+2")
    group.change { _ in }
    #expect(try await !running.run().isNew)
    publish(["page": "third"])
    let result = try await running.run()
    #expect(result.gaps.encoded() == "site:2")
    #expect(try await savedHistory(result).versions.map(\.number.rawValue) == [1, 3])
    #expect(group.state.failedPulls == 1 && warnings.all == ["damaged: page"])
    group.change { _ in }
    #expect(try await !backup().run().isNew)
  }

  @Test("a version is a gap if the repository's copy is damaged too")
  func damagedCopy() async throws {
    publish(["page": "first"], as: "stable")
    let first = try #require(try await backup().run().manifest?[RottingGroup.name])
    try await store.delete(first.layers[0].table[0].name)
    publish(["page": "second"])
    group.change { $0.rotten = ["first"] }
    #expect(try await backup().run().gaps.encoded() == "site:1")
  }

  @Test("the version of a dropped keyspace does not enter the history of its successor")
  func reusedNumbers() async throws {
    publish(["page": "dropped"], as: "stable")
    _ = try await backup().run()
    group.change { state in
      state.versions = [["page": "first"], ["page": "rotten"]]
      state.rotten = ["rotten"]
    }
    #expect(try await savedHistory(backup().run()).versions == group.state.history.older)
  }
}
