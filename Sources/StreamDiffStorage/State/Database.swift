import CRocksDB
import CRocksDBShims
import Glibc
package import StreamDiffCore
import Synchronization

/// RocksDB, configured for the state: one column family, and no write-ahead log, since the replica has its own. Every
/// flush covers an atomic prefix of the batches.
///
/// Debian's build asserts that no iterator or snapshot outlives the database. Both hold this object, which closes the
/// database after the last of them is released. All calls may come from any thread.
// RocksDB locks inside; all our fields are constant.
package final class Database: StateEngine, @unchecked Sendable {
  package struct Configuration: Sendable {
    package var writeBufferBytes: Int
    package var cacheBytes: Int
    /// LZ4 in the files, as the measurements at `setCompression` suggest.
    package var compresses = true
    package var isBulkLoad = false
    /// Whether it is opened for the readers of a snapshot, with few descriptors.
    var isSnapshot = false

    package init(writeBufferBytes: Int, cacheBytes: Int, compresses: Bool = true) {
      self.writeBufferBytes = writeBufferBytes
      self.cacheBytes = cacheBytes
      self.compresses = compresses
    }
  }

  /// The records that all databases of this process have looked up by their keys.
  package static let lookups: Count = Count()

  package let path: String
  let handle: OpaquePointer
  let sizes: TableSizes
  let configuration: Configuration
  let gate = FlushGate()
  private let options: OpaquePointer
  private let writeOptions: OpaquePointer
  private let readOptions: OpaquePointer
  private let cachedReadOptions: OpaquePointer
  private let isCompacting = Atomic(false)
  private let spares = SpareBatch()
  let hasMetDamage = Atomic(false)

  package enum Opening: Sendable {
    /// Creates the database if there is none.
    case creating
    /// Opens an existing database. RocksDB then removes files that it does not know, so check everything that may
    /// refuse the state before.
    case existing
    /// Opens a database with a table file that RocksDB refuses. All others can be read, and RocksDB writes no files by
    /// itself. Beware: it then ignores missing files too.
    case salvaging
    /// Opens a database without changing it. The caller must hold a lock, since RocksDB takes none.
    case readOnly
    /// Opens a database without changing it although RocksDB refuses a table file.
    case readOnlySalvaging

    fileprivate var isReadOnly: Bool { self == .readOnly || self == .readOnlySalvaging }
    fileprivate var isSalvaging: Bool { self == .salvaging || self == .readOnlySalvaging }
  }

  package init(
    opening path: String, _ configuration: Configuration, _ opening: Opening = .creating
  ) throws(StorageError) {
    self.path = path
    self.configuration = configuration
    if !opening.isReadOnly { try Self.checkRoom(at: path) }
    // A new database has no directory yet.
    let parent = String(path[..<(path.lastIndex(of: "/") ?? path.startIndex)])
    let space = (try? PosixFileSystem().space(at: path)) ?? (try? PosixFileSystem().space(at: parent))
    sizes = TableSizes(disk: space?.total ?? 0)
    let options = try Self.options(configuration, sizes, path)
    self.options = options
    rocksdb_options_set_create_if_missing(options, opening == .creating ? 1 : 0)
    // Until `startCompaction`.
    rocksdb_options_set_disable_auto_compactions(options, 1)
    if opening.isSalvaging {
      // With these checks RocksDB refuses a database with an unreadable table. Without them it also continues after
      // errors of its background work, and retries for ever. So it gets no background work, and a buffer for a complete
      // replay.
      rocksdb_options_set_paranoid_checks(options, 0)
      rocksdb_options_set_write_buffer_size(options, 1 << 30)
    }
    do throws(StorageError) {
      handle = try Self.check(path) { message in
        opening.isReadOnly
          ? rocksdb_open_for_read_only(options, path, 0, message) : rocksdb_open(options, path, message)
      }.unwrapped(path)
    } catch {
      rocksdb_options_destroy(options)
      throw opening == .creating ? error : error.namingMissingFile
    }
    writeOptions = rocksdb_writeoptions_create()
    rocksdb_writeoptions_disable_WAL(writeOptions, 1)
    readOptions = rocksdb_readoptions_create()
    cachedReadOptions = rocksdb_readoptions_create()
    rocksdb_readoptions_set_read_tier(cachedReadOptions, Self.blockCacheTier)
  }

  deinit {
    rocksdb_readoptions_destroy(cachedReadOptions)
    rocksdb_readoptions_destroy(readOptions)
    rocksdb_writeoptions_destroy(writeOptions)
    rocksdb_close(handle)
    rocksdb_options_destroy(options)
  }

  /// Opening a database writes several files, so a full disk is reported before any of them is begun.
  private static func checkRoom(at path: String) throws(StorageError) {
    var status = statvfs()
    // Where nothing can be found out, RocksDB says why.
    guard statvfs(path, &status) == 0, status.f_blocks > 0 else { return }
    // Only root may use what a file system reserves.
    let blocks = geteuid() == 0 ? status.f_bfree : status.f_bavail
    guard UInt64(blocks) * UInt64(status.f_frsize) < 1 << 20 else { return }
    throw StorageError(
      .noSpace, path: path, "less than 1 MiB is free on its disk: make space, then start again")
  }

  /// `kBlockCacheTier` of `rocksdb::ReadTier`.
  private static let blockCacheTier: CInt = 1
  /// `kXXH3` of `rocksdb::ChecksumType`.
  private static let xxh3Checksum: CChar = 4

  private static func options(
    _ configuration: Configuration, _ sizes: TableSizes, _ path: String
  ) throws(StorageError) -> OpaquePointer {
    let defaults: OpaquePointer = rocksdb_options_create()
    defer { rocksdb_options_destroy(defaults) }
    let options: OpaquePointer = rocksdb_options_create()
    // A failed flush is final: RocksDB must not retry it by itself, nor when it closes.
    do throws(StorageError) {
      try check(path) {
        rocksdb_get_options_from_string(
          defaults, "max_bgerror_resume_count=0;avoid_flush_during_shutdown=true", options, $0)
      }
    } catch {
      rocksdb_options_destroy(options)
      throw error
    }
    setSizes(of: options, sizes, writeBufferBytes: min(configuration.writeBufferBytes, Int(sizes.file)))
    if configuration.isBulkLoad {
      // Each merge of flushed files rewrites the entire base level.
      rocksdb_options_set_level0_file_num_compaction_trigger(options, CInt(min(sizes.flushedFiles / 2, 16)))
      rocksdb_options_set_level0_slowdown_writes_trigger(options, CInt(sizes.flushedFiles))
    }
    rocksdb_options_set_max_background_jobs(options, 2)
    rocksdb_options_set_level_compaction_dynamic_level_bytes(options, 1)
    rocksdb_options_set_bytes_per_sync(options, 1 << 20)
    rocksdb_options_set_max_open_files(
      options, CInt(DescriptorBudget.tableFiles(limit: Int(getdtablesize()))))
    if configuration.isSnapshot {
      rocksdb_options_set_max_open_files(options, 20)  // RocksDB's minimum, of which 10 are tables
      rocksdb_options_set_table_cache_numshardbits(options, 0)
      rocksdb_options_set_max_file_opening_threads(options, 1)
      rocksdb_options_set_skip_stats_update_on_db_open(options, 1)
    }
    setCompression(of: options, compresses: configuration.compresses)
    // Each put that expects an absent key looks it up: the filter avoids a search of the write buffer.
    rocksdb_options_set_memtable_prefix_bloom_size_ratio(options, 0.02)
    rocksdb_options_set_memtable_whole_key_filtering(options, 1)
    streamdiff_rocksdb_use_bytewise_skip_list(options)
    streamdiff_rocksdb_discard_log(options)
    rocksdb_options_set_stats_dump_period_sec(options, 0)
    rocksdb_options_set_stats_persist_period_sec(options, 0)

    let table: OpaquePointer = rocksdb_block_based_options_create()
    // Few shards: a block larger than a shard is never cached, and every get would read it again.
    let cacheOptions: OpaquePointer = rocksdb_lru_cache_options_create()
    defer { rocksdb_lru_cache_options_destroy(cacheOptions) }
    rocksdb_lru_cache_options_set_capacity(cacheOptions, configuration.cacheBytes)
    rocksdb_lru_cache_options_set_num_shard_bits(cacheOptions, 3)
    let cache: OpaquePointer = rocksdb_cache_create_lru_opts(cacheOptions)
    rocksdb_block_based_options_set_block_cache(table, cache)
    rocksdb_block_based_options_set_cache_index_and_filter_blocks(table, 1)
    rocksdb_block_based_options_set_cache_index_and_filter_blocks_with_high_priority(table, 1)
    rocksdb_block_based_options_set_pin_l0_filter_and_index_blocks_in_cache(table, 1)
    // Partitioned filters and indexes: of those of a file with a million keys, a read needs a small part.
    rocksdb_block_based_options_set_index_type(
      table, Int32(rocksdb_block_based_table_index_type_two_level_index_search))
    rocksdb_block_based_options_set_partition_filters(table, 1)
    rocksdb_block_based_options_set_metadata_block_size(table, 16 << 10)
    rocksdb_block_based_options_set_pin_top_level_index_and_filter(table, 1)
    rocksdb_block_based_options_set_filter_policy(table, rocksdb_filterpolicy_create_bloom_full(10))
    // Newer versions of RocksDB have other defaults. With these, version 7.8 reads the tables that they write.
    rocksdb_block_based_options_set_format_version(table, 5)
    rocksdb_block_based_options_set_checksum(table, xxh3Checksum)
    rocksdb_block_based_options_set_data_block_index_type(
      table, CInt(rocksdb_block_based_table_data_block_index_type_binary_search_and_hash))
    rocksdb_block_based_options_set_data_block_hash_ratio(table, 0.75)
    rocksdb_options_set_block_based_table_factory(options, table)
    enableBlobFiles(in: options, sizes: sizes, cache: cache, compresses: configuration.compresses)
    rocksdb_cache_destroy(cache)  // the table options keep it
    rocksdb_block_based_options_destroy(table)
    return options
  }

  private static func setSizes(of options: OpaquePointer, _ sizes: TableSizes, writeBufferBytes: Int) {
    rocksdb_options_set_write_buffer_size(options, writeBufferBytes)
    // One is filled while the other is flushed.
    rocksdb_options_set_max_write_buffer_number(options, 2)
    // jemalloc has a separate heap for blocks of 8 MiB or more, which `Allocator.reuseLargeBlocks` configures.
    rocksdb_options_set_arena_block_size(
      options, writeBufferBytes >= 32 << 20 ? 8 << 20 : writeBufferBytes / 16)
    rocksdb_options_set_target_file_size_base(options, sizes.file)
    rocksdb_options_set_max_bytes_for_level_base(options, sizes.baseLevel)
    rocksdb_options_set_max_compaction_bytes(options, min(sizes.compaction, 25 * sizes.file))
    rocksdb_options_set_level0_slowdown_writes_trigger(options, CInt(min(sizes.flushedFiles, 20)))
    rocksdb_options_set_level0_stop_writes_trigger(options, CInt(sizes.flushedFiles))
    // Every start reads the MANIFEST into memory (`RocksDBFileFormat`). At this size RocksDB begins a new one.
    rocksdb_options_set_max_manifest_file_size(options, Int(sizes.file))
    rocksdb_options_set_manifest_preallocation_size(options, Int(min(sizes.file, 4 << 20)))
  }

  /// Flushes write uncompressed tables, since writers may wait for them; compaction writes LZ4.
  /// Measured, LZ4 to none: 122 MB of JSON and Python in 64 KiB values take 32 and 122 MB, a flush of them
  /// 0.40 and 0.12 s; 500 000 entries of 100 bytes take 40 and 79 MB; reads cost the same, since the
  /// cache holds plain blocks.
  private static func setCompression(of options: OpaquePointer, compresses: Bool) {
    let lz4 = CInt(compresses ? rocksdb_lz4_compression : rocksdb_no_compression)
    let levels = [CInt(rocksdb_no_compression)] + [CInt](repeating: lz4, count: 6)
    rocksdb_options_set_compression_per_level(options, levels, levels.count)
  }

  // MARK: Calls

  package var latest: any EngineReads { DatabaseReads(self, readOptions) }
  package var cached: any EngineReads { DatabaseReads(self, cachedReadOptions) }
  package func readView() -> any EngineReads { DatabaseReads(self, at: DatabaseSnapshot(of: self)) }
  package func makeBatch() -> any EngineBatch { WriteBatch(spares) }

  package func write(_ batch: any EngineBatch, _ point: ChangePoint) throws(StorageError) {
    guard let batch = batch as? WriteBatch else { preconditionFailure("a batch of another engine") }
    // A full write buffer would flush by itself.
    if gate.isClosed,
      property("cur-size-active-mem-table") > min(UInt64(configuration.writeBufferBytes), sizes.file) / 2
    {
      gate.waitUntilOpen()
    }
    try named(point.rawValue) { rocksdb_write(handle, writeOptions, batch.handle, $0) }
  }

  package func flush(_ point: SyncPoint) throws(StorageError) {
    gate.beginFlush()
    defer { gate.endFlush() }
    let options: OpaquePointer = rocksdb_flushoptions_create()
    defer { rocksdb_flushoptions_destroy(options) }
    try named(point.rawValue) { rocksdb_flush(handle, options, $0) }
  }

  /// Starts a flush without waiting for it. Later writes go to a new buffer.
  func switchBuffer() throws(StorageError) {
    let options = rocksdb_flushoptions_create()
    defer { rocksdb_flushoptions_destroy(options) }
    rocksdb_flushoptions_set_wait(options, 0)
    try check { rocksdb_flush(handle, options, $0) }
  }

  package func startCompaction() throws(StorageError) { try setCompaction(isOn: true) }

  /// Switches RocksDB's own compactions on or off. One that is running finishes.
  func setCompaction(isOn: Bool) throws(StorageError) {
    guard isCompacting.exchange(isOn, ordering: .relaxed) != isOn else { return }
    func characters(_ text: StaticString) -> UnsafePointer<CChar>? {
      UnsafeRawPointer(text.utf8Start).assumingMemoryBound(to: CChar.self)
    }
    let (names, values) = ([characters("disable_auto_compactions")], [characters(isOn ? "false" : "true")])
    try Self.check(path) { rocksdb_set_options(handle, 1, names, values, $0) }
  }

  package func checkBackground() throws(StorageError) {
    guard property("background-errors") > 0 else { return }
    // The property only counts errors. An empty write reports the error, and whether writes go on.
    let empty = WriteBatch()
    defer { withExtendedLifetime(empty) {} }
    try named("compaction") { rocksdb_write(handle, writeOptions, empty.handle, $0) }
  }

  /// An integer property, named without its prefix "rocksdb."; 0 if RocksDB has no value.
  func property(_ name: String) -> UInt64 {
    var value: UInt64 = 0
    return rocksdb_property_int(handle, "rocksdb." + name, &value) == 0 ? value : 0
  }

  /// Adds the name of our call to RocksDB's error message.
  private func named(
    _ call: String, _ body: (UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>) -> Void
  ) throws(StorageError) {
    do throws(StorageError) {
      try check(body)
    } catch {
      throw StorageError(error.code, path: error.path, offset: error.offset, "\(call): \(error.detail)")
    }
  }

  /// Makes a database with the same files in `directory`, by hard links. It is there completely or not at all.
  func clone(to directory: String, flushes: Bool = true) throws(StorageError) {
    let checkpoint = try check { rocksdb_checkpoint_object_create(handle, $0) }.unwrapped(path)
    defer { rocksdb_checkpoint_object_destroy(checkpoint) }
    try check { rocksdb_checkpoint_create(checkpoint, directory, flushes ? 0 : .max, $0) }
  }

  /// The table files that belong to the database.
  var liveFiles: [(name: String, bytes: UInt64)] {
    let files = rocksdb_livefiles(handle)
    defer { rocksdb_livefiles_destroy(files) }
    return (0..<rocksdb_livefiles_count(files)).compactMap { index in
      // RocksDB puts a slash before the name.
      rocksdb_livefiles_name(files, index).map {
        (String(String(cString: $0).drop { $0 == "/" }), UInt64(rocksdb_livefiles_size(files, index)))
      }
    }
  }

  /// Runs a call on the open database that reports failure through its last argument. RocksDB's message names no file
  /// if a table's footer is damaged: then this function finds the file.
  @discardableResult
  func check<R>(
    _ call: (UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>) -> R
  ) throws(StorageError) -> R {
    do throws(StorageError) {
      return try Self.check(path, call)
    } catch  where error.code == .damaged {
      hasMetDamage.store(true, ordering: .relaxed)
      guard error.path == path else { throw error }
      guard !error.isBlobDamage else {
        throw StorageError(
          .damaged, path: path, error.detail + "; `streamdiff check` names the damaged blob file")
      }
      let files = RocksDBFileFormat(directory: path, fileSystem: PosixFileSystem(), findings: Findings())
      try files.inspect(tables: Set(liveFiles.map(\.name)))
      guard let found = files.findings.damages.first else { throw error }
      throw StorageError(.damaged, path: found.path, offset: found.offset, error.detail)
    }
  }

  /// Runs a call that reports failure through its last argument.
  @discardableResult
  static func check<R>(
    _ path: String, _ call: (UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>) -> R
  ) throws(StorageError) -> R {
    var message: UnsafeMutablePointer<CChar>?
    let result = call(&message)
    guard let message else { return result }
    defer { rocksdb_free(message) }
    throw StorageError(rocksDB: String(cString: message), path: path)
  }
}

extension Optional where Wrapped == OpaquePointer {
  fileprivate func unwrapped(_ path: String) throws(StorageError) -> OpaquePointer {
    guard let self else { throw StorageError(.io, path: path, "RocksDB gave neither result nor error") }
    return self
  }
}

extension StorageError {
  /// The error, as `.damaged` with the path of the missing file if there is one. For a missing table RocksDB names the
  /// path that it tried last, with an older extension.
  fileprivate var namingMissingFile: StorageError {
    let words = detail.split(separator: " ").map { $0.last == ":" ? $0.dropLast() : $0 }
    guard let path, detail.contains("No such file"),
      let word = words.first(where: { $0.hasPrefix(path + "/") })
    else { return self }
    let file = word.hasSuffix(".ldb") ? word.dropLast(3) + "sst" : word
    return StorageError(.damaged, path: String(file), "this file is missing: put it back")
  }

  /// Derives the code from RocksDB's message, the text of `rocksdb::Status::ToString`.
  init(rocksDB message: String, path: String) {
    let code: Code
    if message.hasPrefix("Corruption") || Self.isUnreadable(message)
      || message.contains(".blob: No such file")
    {
      code = .damaged
    } else if message.hasPrefix("Result incomplete") {
      code = .notCached
    } else if message.contains("No space left") {
      code = .noSpace
    } else if message.contains("While lock file") || message.contains("lock hold by") {
      code = .locked
    } else if ["Permission denied", "Read-only file system", "Not a directory"].contains(
      where: message.contains)
    {
      code = .unwritable
    } else {
      code = .io
    }
    self.init(code, path: path, "RocksDB: \(message)")
    // `namingMissingFile` handles missing files.
    if code == .damaged, !message.contains("No such file") { self = located }
  }

  /// Whether a read failed with EIO, EBADMSG or EUCLEAN: the device or the file system has lost those bytes.
  private static func isUnreadable(_ message: String) -> Bool {
    let calls = ["While pread", "While reading", "for random read", "for sequentially reading"]
    let causes = ["Input/output error", "Bad message", "Structure needs cleaning"]
    return calls.contains(where: message.contains) && causes.contains(where: message.contains)
  }

  /// The error with the file and offset of a bad block, taken from RocksDB's message.
  var located: StorageError {
    guard let path else { return self }
    let words = detail.split(separator: " ")
    guard let index = words.firstIndex(where: { $0.hasPrefix(path + "/") }) else { return self }
    var file = words[index]
    while let last = file.last, ".:,;".contains(last) { file.removeLast() }
    let next = words[(index + 1)...]
    let offset = next.first == "offset" ? next.dropFirst().first.flatMap { UInt64($0) } : nil
    return StorageError(code, path: String(file), offset: offset, detail)
  }

  /// Whether RocksDB found damaged bytes, not a missing file.
  var isCorruption: Bool { code == .damaged && detail.hasPrefix("RocksDB: Corruption") }
}
