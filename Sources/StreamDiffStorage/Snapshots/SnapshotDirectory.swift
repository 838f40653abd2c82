import CLinux
import Glibc
package import StreamDiffCore

/// The folder `snapshots` of a data directory.
///
///     INDEX/            a RocksDB checkpoint, whose tables and packs are hard links
///     INDEX/SNAPSHOT    `SnapshotManifest.encode` | its CRC32C u32 LE
///     INDEX/UNFINISHED  `SnapshotManifest.encodePushMarks` | its CRC32C u32 LE; only if there are any
///     INDEX.partial*/   being created or deleted; removed at the next start
///
/// A rename publishes a snapshot, and another withdraws it. One thread at a time changes the folder.
///
/// A snapshot survives restarts and repairs. It pins up to one copy of the state as the live files are replaced, and
/// shares any damage of those files. Where hard links are impossible, the files are copied.
package struct SnapshotDirectory: Sendable {
  private static let manifestName = "/SNAPSHOT"
  private static let marksName = "/UNFINISHED"
  private static let partialSuffix = ".partial"

  let root: String
  private let files = PosixFileSystem()

  package init(in dataDirectory: String) { root = dataDirectory + "/snapshots" }

  package func path(of index: LogIndex) -> String { "\(root)/\(index.rawValue)" }

  /// The published snapshots, the oldest first.
  package func indexes() throws(StorageError) -> [LogIndex] {
    try files.names(in: root).compactMap { UInt64($0) }.map { LogIndex($0) }.filter { $0 <= .maximum }
      .sorted()
  }

  package func manifest(of index: LogIndex) throws(StorageError) -> SnapshotManifest {
    let file = path(of: index) + Self.manifestName
    let bytes = try files.readFile(file, limit: 256 << 20) ?? []
    guard var reader = LittleEndianReader(file: bytes), let manifest = SnapshotManifest(reading: &reader),
      manifest.index == index, reader.remaining == 0
    else { throw StorageError(.damaged, path: file, "the manifest is missing or damaged") }
    return try addingPushMarks(to: manifest)
  }

  private func addingPushMarks(to manifest: SnapshotManifest) throws(StorageError) -> SnapshotManifest {
    let file = path(of: manifest.index) + Self.marksName
    guard let bytes = try files.readFile(file, limit: 256 << 20) else { return manifest }
    var marked = manifest
    guard var reader = LittleEndianReader(file: bytes), marked.readPushMarks(from: &reader),
      reader.remaining == 0
    else { throw StorageError(.damaged, path: file, "the list of unfinished pushes is damaged") }
    return marked
  }

  private func write(_ bytes: [UInt8], to file: String) throws(StorageError) {
    try files.replaceFile(file, with: ChecksumPlace.last.adding(to: bytes))
  }

  /// Publishes a snapshot, or leaves nothing behind.
  package func create(from checkpoint: Checkpoint, kind: SnapshotManifest.Kind) throws(StorageError)
    -> SnapshotManifest
  {
    let published = path(of: checkpoint.index)
    let partial = published + Self.partialSuffix
    if try indexes().contains(checkpoint.index) {
      // The log is being replayed.
      let manifest = try manifest(of: checkpoint.index)
      // The stored manifest may lack the marks that the state has.
      var replayed = manifest
      replayed.keyspaces = try checkpoint.keyspaces()
      guard replayed.encode() == manifest.encode() else {
        throw StorageError(.foreign, path: published, "a snapshot with other content has this index")
      }
      return manifest
    }
    do throws(StorageError) {
      if try indexes().isEmpty { try files.createDirectory(root) }
      try checkpoint.link(into: partial)
      let manifest = SnapshotManifest(
        index: checkpoint.index, kind: kind, created: UInt64(clamping: time(nil)),
        keyspaces: try checkpoint.keyspaces())
      if manifest.hasUnfinishedPush { try write(manifest.encodePushMarks(), to: partial + Self.marksName) }
      try write(manifest.encode(), to: partial + Self.manifestName)
      try files.renameDurably(partial, to: published)
      return manifest
    } catch {
      try? remove(checkpoint.index)
      try? removePartial()
      throw error
    }
  }

  /// A snapshot that does not exist is no error.
  package func remove(_ index: LogIndex) throws(StorageError) {
    do throws(StorageError) {
      try files.renameDurably(path(of: index), to: path(of: index) + Self.partialSuffix)
    } catch  where error.code == .notFound || error.code == .noSpace {
      // On a full disk even a rename can fail. Without its manifest a snapshot is never served.
      unlink(path(of: index) + Self.manifestName)
      try StateStore.remove(path(of: index))
    }
    try removePartial()
  }

  package func removePartial() throws(StorageError) {
    for name in try files.names(in: root) where name.drop(while: \.isNumber).hasPrefix(Self.partialSuffix) {
      try StateStore.remove(root + "/" + name)
    }
  }

  /// Opens a snapshot for reading. Its files close with the view.
  package func view(of index: LogIndex) throws(StorageError) -> StateView {
    let view = try StateStore.open(on: Database(snapshot: path(of: index)).engine()).view()
    guard view.index == index else {
      throw StorageError(
        .damaged, path: path(of: index), "the files hold the state at entry \(view.index.rawValue)")
    }
    return view
  }

  /// Whether a snapshot has the only link to a pack that the state misses.
  package func holdsMissingPack(_ index: LogIndex, of damage: KnownDamage) -> Bool {
    damage.packs.compactMap(\.path).contains { missing in
      guard access(missing, F_OK) != 0, let slash = missing.lastIndex(of: "/") else { return false }
      return access(path(of: index) + missing[slash...], F_OK) == 0
    }
  }

  /// The sizes of the tables, blob files and packs in a snapshot or a state, by inode.
  package static func tables(in directory: String) throws(StorageError) -> [UInt64: UInt64] {
    var sizes: [UInt64: UInt64] = [:]
    for name in try PosixFileSystem().list(directory)
    where [".sst", ".blob", PackFiles.suffix].contains(where: name.hasSuffix) {
      var status = stat()
      if stat(directory + "/" + name, &status) == 0 { sizes[UInt64(status.st_ino)] = UInt64(status.st_size) }
    }
    return sizes
  }

  /// Reads every snapshot. Damage in an automatic one is only a note, since the replica replaces it by itself.
  package func inspect(findings: Findings, meter: InspectionMeter) throws(StorageError) {
    for index in try indexes() {
      let own = Findings()
      var severity = Finding.Kind.damage
      do throws(StorageError) {
        let manifest = try manifest(of: index)
        if manifest.kind == .automatic { severity = .note }
        let state = try StateInspection.run(path(of: index), findings: own, meter: meter)
        guard let state, state.applied == index, state.keyspaces.count == manifest.keyspaces.count,
          state.keyspaces.allSatisfy({ manifest[$0.record.name]?.position == $0.position })
        else { throw StorageError(.damaged, path: path(of: index), "the content differs from the manifest") }
      } catch {
        own.add(error)
      }
      guard var first = own.damages.first else { continue }
      first.kind = severity
      first.file = nil
      first.detail += "; `streamdiff snapshot delete \(index.rawValue) --local` removes this snapshot"
      findings.add(first)
    }
  }
}
