import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Testing

@Suite("Backups of many keyspaces")
struct ManyKeyspacesTests {
  /// Lets no pull begin until eight have been asked for.
  private final class GatedGroup: BackupSource {
    let group: ModelGroup
    let pulls = AsyncCondition<(asked: Int, running: Int, peak: Int)>((0, 0, 0))

    init(_ group: ModelGroup) { self.group = group }

    func withView<Value>(_ body: (LeasedView, @escaping Pull) async throws -> Value) async throws -> Value {
      try await group.withView { [pulls] view, pull in
        try await body(view) { sink, options, version in
          pulls.update { $0 = ($0.asked + 1, $0.running + 1, max($0.peak, $0.running + 1)) }
          defer { pulls.update { $0.running -= 1 } }
          try await pulls.waitUnlessCancelled { $0.asked >= 8 ? () : nil }
          try await pull(sink, options, version)
        }
      }
    }
  }

  @Test("small keyspaces are copied eight at a time", .timeLimit(.minutes(5)))
  func sideBySide() async throws {
    let state = ModelState(uniqueKeysWithValues: (0..<30).map { ("k\($0)", ["key": "value \($0)"]) })
    let source = GatedGroup(ModelGroup(state))
    let store = MemoryStore()
    let repository = Repository(store, keys: RepositoryKeys(), local: .none)
    _ = try await repository.create(isSingleWriter: false)
    _ = try await GroupBackup(of: source, to: repository, options: BackupOptions(), observer: WarningLog())
      .run()
    #expect(source.pulls.withLock { $0.peak } == 8)
    #expect(try await restoredVersions(of: store) == [state])
  }
}
