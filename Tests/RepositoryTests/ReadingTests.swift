import Foundation
import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Testing

struct ReadingTests {
  /// The record of a directory with mode 0755.
  private static let record: [UInt8] = [1, 2, 0, 0xED, 0x01]

  @Test(
    "With a root alone, a manifest cannot change what kind of content is pulled",
    arguments: [
      (KeyspaceKind.directory, false, true), (.directory, true, false), (.plain, false, false),
    ])
  func claimsUnderRoot(kind: KeyspaceKind, isArchive: Bool, isTrue: Bool) async throws {
    var history = try await LayeredHistory()
    try await history.commit([(DirectoryKey.record(Array("folder/".utf8)), Self.record)])
    var claimed = history.keyspace
    claimed.kind = kind
    claimed.isArchive = isArchive
    _ = try await history.catalog.publish([claimed], origin: .push, time: 2000, message: "")

    var pull = RepositoryPull(Repository(history.store, keys: RepositoryKeys(), local: .none))
    pull.root = claimed.position.root
    var options = PullOptions()
    options.cache = ScanCache(directory: nil)
    if isArchive { options.format = .archive }
    let work = try TestDirectory()
    let dest = work.path + "/dest"
    var failure: ClientFailure?
    do {
      let result = try await pull.run(to: .path(dest), options: options, observer: WarningLog())
      #expect(result.pulled.version == nil)
    } catch {
      failure = ClientFailure(error)
    }
    #expect(failure?.kind == (isTrue ? nil : .verification), "\(String(describing: failure))")
    #expect(FileManager.default.fileExists(atPath: isTrue ? dest + "/folder" : dest) == isTrue)
    withExtendedLifetime(work) {}
  }

  @Test("A chain of patches skips detours, has no gaps, and is no larger than the layers")
  func patchChains() {
    func root(_ number: UInt8) -> Digest { SHA256.digest([number]) }
    func patch(_ from: UInt8, _ to: UInt8, bytes: Int = 10) -> RepositoryManifest.Patch {
      .init(
        from: root(from), to: root(to), parts: [ObjectReference(generation: 1, digest: root(0), bytes: bytes)]
      )
    }
    let keyspace = RepositoryManifest.Keyspace(
      name: .default, kind: .plain, position: KeyspacePosition(root: root(7), entries: 1, bytes: 1),
      layers: [.init(table: [], puts: 1, deletions: 0, plainBytes: 1, storedBytes: 100)],
      patches: [patch(1, 2), patch(3, 4, bytes: 90), patch(4, 5), patch(5, 6), patch(6, 5), patch(5, 7)])
    #expect(keyspace.patchChain(from: root(4)) == [patch(4, 5), patch(5, 7)])
    #expect(keyspace.patchChain(from: root(6)) == [patch(6, 5), patch(5, 7)])
    for start: UInt8 in [1, 3, 7, 8] { #expect(keyspace.patchChain(from: root(start)).isEmpty) }
  }

  @Test(
    "Where a release has stored two patches for each step, the chain keeps and counts only the smaller ones")
  func chainOfPairs() {
    func patch(_ from: UInt8, _ sizes: [Int]) -> RepositoryManifest.Patch {
      let parts = sizes.map { ObjectReference(generation: 1, digest: SHA256.digest([from]), bytes: $0) }
      return .init(from: SHA256.digest([from]), to: SHA256.digest([from + 1]), parts: parts)
    }
    let (smaller, larger) = (30_000, 300_000)
    let pairs = (UInt8(0)..<14).flatMap { [patch($0, [smaller, larger]), patch($0, [larger])] }
    let listed = pairs + [patch(14, [smaller])]
    let fetched = (UInt8(0)..<15).map { patch($0, [smaller]) }
    #expect(PatchPolicy.chain(listed, layerBytes: 2_000_000) == fetched)

    let keyspace = RepositoryManifest.Keyspace(
      name: .default, kind: .plain, position: KeyspacePosition(root: fetched[14].to, entries: 1, bytes: 1),
      layers: [.init(table: [], puts: 1, deletions: 0, plainBytes: 1, storedBytes: 2_000_000)],
      patches: listed)
    #expect(keyspace.patchChain(from: fetched[0].from) == fetched)

    let large = (UInt8(0)..<15).map { patch($0, [larger]) }
    #expect(PatchPolicy.chain(large, layerBytes: 2_000_000) == Array(large.suffix(6)))
  }
}
