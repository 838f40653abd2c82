import StreamDiffCore
import Synchronization

/// Makes a state with the same files in another directory, by hard links.
struct StateClone: Sendable {
  /// If not, the caller holds a view of the flushed state.
  var flushes: Bool = true
  /// Whether the clone may share damaged packs, and lack missing ones.
  var acceptsDamagedPacks: Bool = false
  /// Whether it may share a damaged table or blob file. RocksDB cannot compact such a clone, so it is only good for reading.
  var acceptsDamagedTables: Bool = false
  /// The free disk space to leave when packs cannot be linked and are copied; `nil` to fail instead.
  var diskFloor: UInt64?

  /// The packs that no record named any more before the clone's state was reached.
  private let retired: Set<UInt32>
  private let engine: any StateEngine

  init(of engine: any StateEngine) {
    self.engine = engine
    retired = engine.packs?.leases.retired ?? []
  }

  /// The clone appears completely or not at all. An engine in memory makes nothing.
  /// - Parameter tablesLinked: called before the packs, which may take long. The database may flush from then on.
  func make(in directory: String, tablesLinked: () -> Void = {}) throws(StorageError) {
    guard let database = engine.database else { return }
    guard acceptsDamagedTables || !database.hasMetDamage.load(ordering: .relaxed) else {
      throw StorageError(.damaged, path: database.path, "a database with a damaged file cannot be cloned")
    }
    guard let packs = engine.packs else { return try database.clone(to: directory, flushes: flushes) }
    if !acceptsDamagedPacks, let damage = packs.files.damage.min(by: { $0.key < $1.key }) {
      throw damage.value.error
    }
    let lease = packs.leases.take()
    defer { withExtendedLifetime(lease) {} }
    let unfinished = directory + PackedEngine.unfinishedSuffix
    try StateStore.remove(unfinished)
    do throws(StorageError) {
      try database.clone(to: unfinished, flushes: flushes)
      tablesLinked()
      // Otherwise the clone would also hold the disk space of later pieces.
      packs.arrivals.close()
      try add(packs, to: unfinished)
      try packs.files.syncNames(in: unfinished)
      try packs.files.fileSystem.renameDurably(unfinished, to: directory)
    } catch {
      try? StateStore.remove(unfinished)
      throw error
    }
  }

  private func add(_ packs: PackedEngine, to directory: String) throws(StorageError) {
    // A missing pack may just have been put back.
    for pack in packs.files.damage.keys where !packs.files.contains(pack) { packs.files.measure(pack) }
    let sizes = packs.files.sizes.filter { !retired.contains($0.key) }
    var remainingBytes = sizes.values.reduce(0, +)
    for (pack, bytes) in sizes {
      do throws(StorageError) {
        try add(pack, of: packs.files, to: directory, remainingBytes: remainingBytes)
      } catch  where error.code == .notFound {
        // A collection may just have removed it.
        if !packs.leases.retired.contains(pack), packs.files.contains(pack) {
          let damage = packs.files.noteDamage(in: pack, "this file is missing: put it back")
          if !acceptsDamagedPacks { throw damage }
        }
      }
      remainingBytes -= bytes
    }
  }

  private func add(_ pack: UInt32, of files: PackFiles, to directory: String, remainingBytes: UInt64)
    throws(StorageError)
  {
    do throws(StorageError) {
      try files.share(pack, with: directory)
    } catch  where error.code != .notFound {
      guard let diskFloor else { throw error }
      let space = try files.fileSystem.space(at: directory)
      // The floor of a large disk would rule out a small one beside it.
      let isSameDisk = try files.fileSystem.space(at: files.directory).total == space.total
      let needed = remainingBytes + (isSameDisk ? diskFloor : min(diskFloor, space.total / 20))
      guard space.total == 0 || space.available >= needed else {
        throw StorageError(
          .noSpace, path: directory,
          "packs cannot be linked here, and copying them needs \((needed >> 20) + 1) MiB of free space: add disk "
            + "space, or delete snapshots")
      }
      try files.copy(pack, to: directory)
    }
  }
}
