package import StreamDiffCore
import StreamDiffFiles
import Synchronization

extension RepositoryContent: StoredContent {}

/// One keyspace of one version, as a pull reads it. The indexes are fetched when they are first needed.
final class RepositoryKeyspace: StoredKeyspace {
  private let catalog: Catalog
  private let listed: RepositoryManifest.Keyspace
  private let listedDeadlines: RepositoryManifest.Keyspace?
  /// Set if the pull reads an older version that a backup holds of the keyspace. No patch leads to it.
  private let older: RepositoryPull.BackedUpVersion?
  private let loadedOlder: Mutex<BackupVersion?> = Mutex(nil)
  private let manifest: RepositoryManifest
  private let stable: VersionNumber?
  private let believesManifest: Bool
  private let bytesBefore: UInt64
  private let earlier: RepositoryContent?
  private let loaded = Mutex<RepositoryContent?>(nil)
  let version: UInt64?
  let publisher: String?
  let position: KeyspacePosition
  let pushState: PushState

  /// - Parameters:
  ///   - believesManifest: `false` if only the keyspace's root is trusted.
  ///   - earlier: the content of an earlier version, whose layers need not be fetched again.
  ///   - bytesBefore: what the storage had delivered before this pull.
  init(
    _ choice: RepositoryPull.Choice, believesManifest: Bool,
    reusing earlier: RepositoryContent?, bytesBefore: UInt64
  ) {
    listed = choice.keyspace
    listedDeadlines = choice.deadlines
    manifest = choice.manifest
    stable = choice.stable?.record.number
    older = choice.position == choice.keyspace.position ? nil : choice.stable
    position = choice.position
    pushState = choice.hasUnfinishedPush ? .unfinished : .finished
    version = believesManifest ? choice.version : nil
    publisher = believesManifest && choice.isPushed ? "\(listed.name) \(choice.catalog.head.id)" : nil
    catalog = choice.catalog
    self.believesManifest = believesManifest
    self.earlier = earlier
    self.bytesBefore = bytesBefore
  }

  var name: KeyspaceName { listed.name }
  var time: UInt64? { catalog.head.versions.last { $0.number == version }?.time }
  var kind: KeyspaceKind { listed.kind }
  var trustsPatches: Bool { believesManifest }
  var patchedRoots: [Digest] { older == nil ? listed.patches.map(\.from) : [] }
  var deadlineSummary: DeadlineSummary? {
    listedDeadlines.map { DeadlineSummary(root: $0.position.root, count: $0.position.entries) }
  }
  var spool: SpoolSpace { catalog.repository.source.spool }
  var bytesFetched: UInt64 { UInt64(catalog.repository.store.meter.counts.bytesRead) - bytesBefore }

  /// The newest content whose indexes are at hand.
  var reusableContent: RepositoryContent? { loaded.withLock { $0 } ?? earlier }

  func isArchive() async throws -> Bool {
    if let version = try await olderVersion() { return try await version.isArchive() }
    // An archive may set owners and make devices, so the root must confirm it first.
    if listed.isArchive, !believesManifest { _ = try await content() }
    return listed.isArchive
  }

  func topMode() async -> TopMode? {
    if manifest.origin == .push { return listed.topMode }
    return await RepositoryRestoreSource(catalog, manifest).topMode(of: name, at: stable)
  }

  func patches(from root: Digest) -> [StoredPatch] {
    guard older == nil else { return [] }
    return listed.patchChain(from: root).map { patch in
      StoredPatch(
        patch.parts.map { part in
          StoredPatch.Part(digest: part.digest, size: catalog.plainBytes(of: part)) { [catalog] in
            do { return try await catalog.patchPart(part) } catch let error as ObjectStoreError
              where error.code == .unavailable
            {
              // This kind of failure makes the pull read the layers instead.
              throw ClientFailure(.verification, error.detail)
            }
          }
        })
    }
  }

  func content() async throws -> any StoredContent {
    if let version = try await olderVersion() { return version }
    if let content = loaded.withLock({ $0 }) { return content }
    let content = try await catalog.content(of: listed, reusing: earlier)
    loaded.withLock { $0 = content }
    if !believesManifest {
      try await FileThreads.run { [listed] () throws in try Self.check(listed, against: content) }
    }
    return content
  }

  private func olderVersion() async throws -> BackupVersion? {
    guard let older else { return nil }
    if let version = loadedOlder.withLock({ $0 }) { return version }
    let observer = WarningObserver(onWarning: catalog.repository.warn)
    let version = try await older.backup.contents(of: [older.record], observer: observer).first
    loadedOlder.withLock { $0 = version }
    return version
  }

  func deadlines() async throws -> DeadlineTable {
    guard let listedDeadlines else { return DeadlineTable() }
    var deadlines: [[UInt8]: KeyDeadline] = [:]
    try await catalog.content(of: listedDeadlines).forEachEntry { entries in
      for entry in entries {
        guard let deadline = KeyDeadline(bytes: Array(entry.value)) else {
          throw RepositoryError(damage: "keyspace \(name) has an invalid deadline")
        }
        deadlines[entry.key] = deadline
      }
    }
    return await FileThreads.run { [deadlines] in DeadlineTable(deadlines) }
  }

  func cancelReads() { loaded.withLock { $0 }?.cancelReads() }

  /// Checks what a manifest says about the kind of a keyspace against its first entry, which the root covers.
  private static func check(_ listed: RepositoryManifest.Keyspace, against content: RepositoryContent) throws
  {
    var records: [DigestRecord] = []
    try content.readRecords(from: [], to: nil, limit: 1, into: &records)
    let first = records.first?.key
    var isDirectory = false
    if let first, DirectoryKey.isRecord(first) {
      // A false claim of a directory fails at the first record that is written.
      isDirectory = listed.kind == .directory
      if !isDirectory {
        try content.readValues(of: [first]) { _, value in
          let bytes = value.withUnsafeBytes { Array($0) }
          isDirectory = (try? DirectoryRecord(decoding: bytes, path: Array(first.dropLast()))) != nil
        }
      }
    }
    guard first == nil || isDirectory == (listed.kind == .directory),
      listed.isArchive == (isDirectory && first == DirectoryKey.top)
    else {
      throw RepositoryError(
        .untrusted, "the manifest describes \(listed.name) as another kind of keyspace than its root holds")
    }
  }
}

extension RepositoryManifest.Keyspace {
  /// The patches with the fewest bytes that lead from `root` to this keyspace's root. None if there are no such patches,
  /// or if they are larger than all layers together.
  package func patchChain(from root: Digest) -> [RepositoryManifest.Patch] {
    var routes: [Digest: (bytes: Int, chain: [RepositoryManifest.Patch])] = [position.root: (0, [])]
    for patch in patches.preferred.reversed() {
      guard let rest = routes[patch.to] else { continue }
      let bytes = rest.bytes + patch.storedBytes
      if bytes < routes[patch.from]?.bytes ?? .max { routes[patch.from] = (bytes, [patch] + rest.chain) }
    }
    guard let route = routes[root], route.bytes <= layers.reduce(0, { $0 &+ $1.storedBytes }) else {
      return []
    }
    return route.chain
  }
}
