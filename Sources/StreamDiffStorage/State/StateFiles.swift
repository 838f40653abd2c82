import CRocksDB
import CRocksDBShims
package import StreamDiffCore
import Synchronization

/// Measures and compacts the table and blob files of a state. Like a view, it keeps the engine open.
package struct StateFiles {
  private let store: StateStore
  private let database: Database

  /// - Returns: `nil` if the state is closed, or its engine has no files.
  package init?(of store: StateStore) {
    guard let engine = try? store.current().0, let database = engine.database else { return nil }
    self.store = store
    self.database = database
  }

  package var path: String { database.path }

  /// Whether a flush or a compaction is running.
  package var isBusy: Bool {
    database.property("num-immutable-mem-table") + database.property("num-running-compactions") > 0
  }

  // MARK: Sizes

  package var tableBytes: UInt64 { database.property("live-sst-files-size") }
  package var databaseBytes: UInt64 { tableBytes + database.property("live-blob-file-size") }
  package var totalBytes: UInt64 { databaseBytes + packBytes }
  package var packBytes: UInt64 { PackCollector(of: store)?.totalBytes ?? 0 }
  package var blobGarbage: UInt64 { database.property("live-blob-file-garbage-size") }
  /// Bytes of blob files to which tables refer, which includes deleted values until those tables are compacted.
  private var referencedBlobBytes: UInt64 {
    let total = database.property("live-blob-file-size")
    return total - min(total, blobGarbage)
  }

  /// Bytes of live files that a manual snapshot shares, so that rewriting them frees nothing.
  package var retainedBytes: UInt64 {
    get { store.retainedBytes.load(ordering: .relaxed) }
    nonmutating set { store.retainedBytes.store(newValue, ordering: .relaxed) }
  }

  /// Bytes in memory that the next flush writes.
  package var bufferedBytes: UInt64 { database.property("cur-size-all-mem-tables") }

  /// The size of a write buffer if a small disk has reduced it; otherwise `nil`.
  package var reducedBufferBytes: Int? {
    database.sizes.file < TableSizes(disk: .max).file ? Int(database.sizes.file) : nil
  }

  /// The disk space that one compaction needs while compactions keep up with writes.
  package var compactionReserve: UInt64 { min(totalBytes, database.sizes.compaction) }

  /// The disk space that the next compaction may need. Flushed files span all keys, so they are merged with the entire base level.
  package var nextCompactionBytes: UInt64 {
    let baseLevel = database.property("base-level")
    let files = rocksdb_livefiles(database.handle)
    defer { rocksdb_livefiles_destroy(files) }
    var bytes: UInt64 = 0
    for index in 0..<rocksdb_livefiles_count(files) where rocksdb_livefiles_level(files, index) <= baseLevel {
      bytes += UInt64(rocksdb_livefiles_size(files, index))
    }
    return max(bytes, min(tableBytes, database.sizes.compaction))
  }

  private func storedBytes(of keyspace: UInt32, in areas: [StoreKey.Area] = StoreKey.Area.allCases) -> UInt64
  {
    areas.reduce(0) { sum, area in
      var bytes: UInt64 = 0
      withBounds(of: keyspace...keyspace, in: area) { lower, upper in
        // An estimate that fails stays 0.
        _ = try? database.check {
          rocksdb_approximate_sizes(
            database.handle, 1, [lower.characters], [lower.count], [upper.characters], [upper.count], &bytes,
            $0)
        }
      }
      return sum + bytes
    }
  }

  private func withBounds(
    of keyspaces: ClosedRange<UInt32>, in area: StoreKey.Area,
    _ body: (UnsafeRawBufferPointer, UnsafeRawBufferPointer) -> Void
  ) {
    let upper = StoreKey.end(of: StoreKey.prefix(area, keyspaces.upperBound))
    StoreKey.prefix(area, keyspaces.lowerBound).withBytes { lower in upper.withBytes { body(lower, $0) } }
  }

  // MARK: Garbage

  /// The keyspaces with deleted entries, by ascending id. All that is stored of a dropped keyspace is garbage. Its
  /// share of the blob files and packs is unknown, so all of them count.
  package var garbage: [CompactionPolicy.Candidate] {
    let deleted = store.garbage.withLock { $0 }
    guard !deleted.isEmpty else { return [] }
    let live = Set(store.keyspaces.map(\.id))
    return deleted.sorted { $0.key < $1.key }.map { id, bytes in
      let stored = storedBytes(of: id)
      return CompactionPolicy.Candidate(
        keyspace: id,
        garbage: live.contains(id) ? bytes : max(bytes, stored + referencedBlobBytes + packBytes),
        stored: stored)
    }
  }

  /// Counts what dropped keyspaces store now. Their garbage then stays counted if the engine's own compactions reach it first,
  /// so `compact` still runs, and snapshots that pin the dropped data are found.
  func countGarbage(ofDropped keyspaces: [UInt32]) {
    for each in garbage where keyspaces.contains(each.keyspace) {
      store.garbage.withLock { $0[each.keyspace] = each.garbage }
    }
  }

  /// Estimates garbage that this process has not counted, by comparing the files with the Merkle trees: deletions before a restart
  /// or during a repair, and overwritten values.
  /// - Parameter view: keyspaces whose trees are not up to date in it are skipped.
  package func findGarbage(in view: StateView) {
    let view = view.stored
    let live = Dictionary(uniqueKeysWithValues: view.keyspaces.map { ($0.id, $0) })
    let ids = 0...live.keys.reduce(store.drops.highestID, max)
    let blobShare = unexplainedBlobBytes(in: view) / UInt64(ids.count)
    for id in ids {
      let tree = live[id].map { view.presentTree(of: $0) } ?? MerkleTree()
      let stored = storedBytes(of: id, in: [.entries])
      let garbage = stored - min(stored, Self.expectedBytes(of: tree)) + blobShare
      guard tree.isClean, garbage > 0 else { continue }
      store.garbage.withLock { $0[id] = max($0[id] ?? 0, garbage) }
    }
  }

  /// Includes a generous allowance for indexes, filters and the framing of records.
  private static func expectedBytes(of tree: MerkleTree) -> UInt64 {
    UInt64(tree.bytes + tree.bytes / 8 + 32 * tree.count)
  }

  /// Bytes of blob files beyond the size of all keyspaces. They may belong to any keyspace.
  private func unexplainedBlobBytes(in view: StoredView) -> UInt64 {
    view.keyspaces.reduce(referencedBlobBytes) {
      $0 - min($0, Self.expectedBytes(of: view.presentTree(of: $1)))
    }
  }

  /// The blob files that are worth rewriting, in steps for `collect`.
  /// - Parameter spareBytes: the disk space that a step may use.
  package func blobSteps(isThorough: Bool, spareBytes: UInt64) -> [[BlobFile]] {
    BlobPolicy(isThorough: isThorough, stepBytes: min(spareBytes, database.sizes.compaction) / 2)
      .steps(for: database.blobFiles, tableBytes: tableBytes)
  }

  /// Stops counting garbage that was compacted. Later deletions stay counted.
  package func forget(_ reclaimed: [CompactionPolicy.Candidate]) {
    store.garbage.withLock { garbage in
      for each in reclaimed {
        let counted = garbage[each.keyspace] ?? 0
        garbage[each.keyspace] = counted > each.garbage ? counted - each.garbage : nil
      }
    }
  }

  /// Rises with every write.
  package var sequence: UInt64 { rocksdb_get_latest_sequence_number(database.handle) }

  /// Whether a view from before a write is open. A compaction keeps everything that such a view can read.
  package func hasView(before sequence: UInt64) -> Bool {
    let oldest = database.property("oldest-snapshot-sequence")
    return oldest > 0 && oldest < sequence
  }

  // MARK: Compaction

  /// `kForceOptimized` of `rocksdb::BottommostLevelCompaction`: the last level is rewritten too, but no file twice.
  private static let forceOptimized: UInt8 = 3

  /// Rewrites files without their deleted and overwritten records, and blocks until that is done or cancelled.
  /// - Parameter keyspaces: ascending ids; `nil` for the whole state.
  package func compact(_ keyspaces: [UInt32]?) throws(StorageError) {
    try compact(keyspaces, blobFraction: nil)
  }

  /// Moves the live values of these blob files, and of all older ones, to new files. Blocks like `compact`.
  package func collect(_ step: [BlobFile]) throws(StorageError) {
    let files = database.blobFiles
    guard let last = step.last, let index = files.lastIndex(where: { $0.number <= last.number }) else {
      return
    }
    // RocksDB rounds the number of files down.
    try compact(nil, blobFraction: min(1, (Double(index + 1) + 0.01) / Double(files.count)))
  }

  private func compact(_ keyspaces: [UInt32]?, blobFraction: Double?) throws(StorageError) {
    let options = rocksdb_compactoptions_create()
    defer { rocksdb_compactoptions_destroy(options) }
    rocksdb_compactoptions_set_exclusive_manual_compaction(options, 0)
    rocksdb_compactoptions_set_bottommost_level_compaction(options, Self.forceOptimized)
    if let blobFraction { streamdiff_rocksdb_collect_blobs(options, blobFraction) }
    let errors = database.property("background-errors")
    defer { store.compactions.add(1) }
    if let keyspaces {
      let runs = runs(of: keyspaces)
      for area in StoreKey.Area.allCases {
        for run in runs {
          // A compaction begins with a flush.
          database.gate.waitUntilOpen()
          withBounds(of: run, in: area) {
            rocksdb_compact_range_opt(
              database.handle, options, $0.characters, $0.count, $1.characters, $1.count)
          }
        }
      }
    } else {
      database.gate.waitUntilOpen()
      rocksdb_compact_range_opt(database.handle, options, nil, 0, nil, 0)
    }
    // The C API returns no status. Every failure but a lack of space also stops writes.
    try store.checkWritable()
    guard database.property("background-errors") == errors else {
      throw StorageError(.noSpace, path: database.path, "the compaction ran out of disk space")
    }
  }

  /// Joins keyspaces with less than a file between them, so that a file which they share is rewritten once.
  private func runs(of keyspaces: [UInt32]) -> [ClosedRange<UInt32>] {
    var runs: [ClosedRange<UInt32>] = []
    for id in keyspaces {
      if let last = runs.last,
        (last.upperBound + 1..<id).map({ storedBytes(of: $0) }).reduce(0, +) < database.sizes.file
      {
        runs[runs.count - 1] = last.lowerBound...id
      } else {
        runs.append(id...id)
      }
    }
    return runs
  }

  /// Makes a running call of `compact`, and all later ones, return early.
  package func cancelCompactions() { rocksdb_disable_manual_compaction(database.handle) }

  /// Stops the engine's own compactions until `StateStore.startCompaction`.
  package func pauseBackgroundCompaction() throws(StorageError) { try database.setCompaction(isOn: false) }
}
