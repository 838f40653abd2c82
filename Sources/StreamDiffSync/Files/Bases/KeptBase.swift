import Glibc
import StreamDiffCore
import Synchronization

/// The private copy of a pushed source that `push --keep-base` keeps for the next patch.
///
/// Its directory holds `index`, a `CachedScan` with the source's paths, modes and attributes, and one file for each distinct
/// content, named by a digest of its list of pieces. A file gets its name when it is complete. Nothing is synced: a reader
/// checks the files that its patch needs, and leaves out those that are missing or wrong.
struct KeptBase: Sendable {
  private static let indexName = "index"
  private static let temporaryName = "partial"
  private static let maximumIndexBytes = 1 << 30
  private static let lockTimeout = Duration.seconds(60)
  /// A copy that no push has renewed for so long is removed.
  private static let idleSeconds = 30 * 86400
  /// A copy leaves a twentieth of its file system free, or at most so much.
  private static let reserveBytes: UInt64 = 1 << 30

  /// Holds the copies of all keyspaces.
  private let parent: String
  private let name: Digest

  /// Creates nothing.
  init(in cache: String, named name: Digest) { (parent, self.name) = (cache + "/bases", name) }

  var path: String { "\(parent)/\(name)" }

  // MARK: Reading

  /// The copy as the base of a patch to `source`. Blocks.
  /// - Returns: `nil` if there is none.
  func content(asBaseOf source: DirectoryContent, meter: ScanMeter) -> (any SyncSource)? {
    guard let index = PrivateDirectory.read("\(path)/\(Self.indexName)", limit: Self.maximumIndexBytes),
      let content = CachedScan(decoding: index)?.content(distrusting: []),
      let location = try? TreeLocation(directory: path).pinned(),
      let files = try? RootedDirectory(opening: location)
    else { return nil }
    var wrong: [[UInt8]: DirectoryEntry?] = [:]
    let needed = content.entries.filter {
      $0.file?.size ?? 0 > 0 && source.entry($0.path)?.hasSameRecord(as: $0) != true
    }
    meter.expect(needed.reduce(0) { $0 + ($1.file?.size ?? 0) })
    for entry in needed {
      guard let file = entry.file, !Self.holds(file, in: files, meter) else { continue }
      wrong.updateValue(nil, forKey: entry.path)
      unlink(PathText.cString("\(path)/\(PathText.string(file.keptName))"))
    }
    return KeptContent(content: wrong.isEmpty ? content : content.applying(wrong), location: location)
  }

  private static func holds(_ file: FileContent, in files: RootedDirectory, _ meter: ScanMeter) -> Bool {
    let name = file.keptName
    let batch = 16
    var reader = PieceReader(files, usesChecksums: true, capacity: batch * FastCDC.maximum)
    do {
      for start in stride(from: 0, to: file.pieces.count, by: batch) {
        let run = file.pieces[start...].prefix(batch)
        try reader.read(run: run, of: name) { _ in }
        meter.advance(UInt64(run.reduce(0) { $0 + $1.length }))
      }
      return true
    } catch {
      return false
    }
  }

  // MARK: Writing

  /// Makes the copy equal to `source`, copying only the contents that it lacks.
  /// - Returns: the size of the copy, and the paths that have changed since their scan and are missing from it.
  /// - Throws: a `FileError`, after which no copy is left unless another push is writing it.
  func update(to source: DirectorySource, meter: ScanMeter) async throws -> (
    bytes: UInt64, missing: [[UInt8]]
  ) {
    let lock = try await lock()
    defer { extendLifetime(lock) }
    let isCancelled = Atomic(false)
    return try await withTaskCancellationHandler {
      try await FileThreads.run { () throws in
        do {
          return try write(source, in: lock, meter) { isCancelled.load(ordering: .relaxed) }
        } catch let error as FileError {
          remove()
          throw error
        }
      }
    } onCancel: {
      isCancelled.store(true, ordering: .relaxed)
    }
  }

  /// - Returns: the copy's directory, which is locked until it is closed.
  private func lock() async throws -> OpenFile {
    let directory = try await FileThreads.run { () throws in
      guard PrivateDirectory.create(path) else {
        throw FileError(.io, path: path, "the directory cannot be created")
      }
      let directory = try TreeLocation(directory: path).openDirectory(O_RDONLY | O_NOFOLLOW)
      guard try directory.status(path: path).st_uid == geteuid() else {
        throw FileError(.refused, path: path, "belongs to another user")
      }
      return directory
    }
    let deadline = ContinuousClock.now + Self.lockTimeout
    while flock(directory.descriptor, LOCK_EX | LOCK_NB) != 0, errno == EWOULDBLOCK {
      guard .now < deadline else { throw FileError(.refused, path: path, "another push is writing it") }
      try await Task.sleep(for: .milliseconds(50))
    }
    return directory
  }

  private func write(
    _ source: DirectorySource, in directory: OpenFile, _ meter: ScanMeter, isCancelled: () -> Bool
  ) throws
    -> (bytes: UInt64, missing: [[UInt8]])
  {
    var wanted: [[UInt8]: DirectoryEntry] = [:]
    for entry in source.content.entries {
      if let file = entry.file, file.size > 0 { wanted[file.keptName] = entry }
    }
    var bytes = wanted.values.reduce(UInt64(0)) { $0 + ($1.file?.size ?? 0) }
    // Old contents go first, so that two versions never need space together.
    for name in try RootedDirectory.names(in: directory, path: path)
    where wanted.removeValue(forKey: name) == nil {
      _ = withCString(name) { unlinkat(directory.descriptor, $0, 0) }
    }
    try checkSpace(for: wanted.values.compactMap(\.file), in: directory)
    try create(Array(Self.indexName.utf8), in: directory) {
      try CachedScan.write(source.content, to: SpillFile($0, path: path))
    }
    meter.expect(wanted.values.reduce(0) { $0 + ($1.file?.size ?? 0) })
    let tree = try RootedDirectory(opening: source.location)
    var missing: [[UInt8]] = []
    for (name, entry) in wanted.sorted(by: { KeyOrder.precedes($0.value.path, $1.value.path) }) {
      guard let file = entry.file else { continue }
      do {
        try create(name, in: directory) {
          try copy(file, at: entry.path, in: tree, to: $0, meter, isCancelled)
        }
      } catch let error as FileError
        where error.code == .changed || [ENOTDIR, EACCES].contains(error.errorNumber)
      {
        missing.append(entry.path)
        bytes -= file.size
      }
    }
    return (bytes, missing)
  }

  private func checkSpace(for files: [FileContent], in directory: OpenFile) throws(FileError) {
    // Exceeding `ulimit -f` would kill the process.
    var limit = rlimit()
    getrlimit(__rlimit_resource_t(RLIMIT_FSIZE.rawValue), &limit)
    guard limit.rlim_cur == .max else { throw FileError(.tooLarge, path: path, "`ulimit -f` is set") }
    var volume = statvfs()
    guard fstatvfs(directory.descriptor, &volume) == 0, volume.f_blocks > 0 else { return }
    let block = UInt64(volume.f_frsize)
    var needed: UInt64 = 0
    for file in files {
      needed += block
      for piece in file.pieces where piece.digest != KeptRuns.digestOfZeros { needed += UInt64(piece.length) }
    }
    let reserve = min(Self.reserveBytes, UInt64(volume.f_blocks) * block / 20)
    guard needed > 0, needed + reserve > UInt64(volume.f_bavail) * block else { return }
    throw FileError(
      .noSpace, path: path,
      "too little disk space for \(needed) more bytes; STREAMDIFF_CACHE_DIR names another directory")
  }

  private func create(_ name: [UInt8], in directory: OpenFile, _ fill: (OpenFile) throws -> Void) throws {
    let descriptor = openat(
      directory.descriptor, Self.temporaryName, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else { throw FileError.system("create", path: path) }
    do {
      try fill(OpenFile(owning: descriptor))
      guard
        withCString(name, { renameat(directory.descriptor, Self.temporaryName, directory.descriptor, $0) })
          == 0
      else { throw FileError.system("rename", path: path) }
    } catch {
      unlinkat(directory.descriptor, Self.temporaryName, 0)
      throw error
    }
  }

  /// Copies in the kernel, which shares blocks where the file system can, and checks every piece. Zeros become holes.
  private func copy(
    _ file: FileContent, at origin: [UInt8], in tree: RootedDirectory, to target: OpenFile,
    _ meter: ScanMeter, _ isCancelled: () -> Bool
  ) throws {
    guard ftruncate(target.descriptor, off_t(file.size)) == 0 else {
      throw FileError.system("truncate", path: path)
    }
    var runs = KeptRuns(into: target, of: origin, in: tree)
    for piece in file.pieces {
      if isCancelled() { throw CancellationError() }
      meter.advance(UInt64(piece.length))
      guard piece.digest != KeptRuns.digestOfZeros else { continue }
      try runs.add(piece, of: origin, at: piece.offset)
    }
    try runs.finish()
  }

  // MARK: Removal

  /// Blocks, and ignores failures.
  func remove() {
    try? RootedDirectory(opening: TreeLocation(directory: parent)).removeTree(Array("\(name)/".utf8))
  }

  /// Removes the idle copies of all keyspaces. Blocks, and ignores failures.
  func pruneIdle() {
    guard let copies = try? RootedDirectory(opening: TreeLocation(directory: parent)) else { return }
    for name in (try? copies.names(in: [])) ?? [] where Digest(hex: PathText.string(name)) != nil {
      guard let status = try? copies.status(of: name), status.st_mtim.tv_sec < time(nil) - Self.idleSeconds
      else { continue }
      try? copies.removeTree(name + [UInt8(ascii: "/")])
    }
  }
}

/// A pushed tree whose pieces lie in a `KeptBase`.
private struct KeptContent: SyncSource {
  let content: DirectoryContent
  let location: TreeLocation
  /// Naming a large file takes a hash of all its pages, and a patch reads its pieces in many calls.
  private let largeFiles: [[UInt8]: DirectoryEntry]

  init(content: DirectoryContent, location: TreeLocation) {
    (self.content, self.location) = (content, location)
    let large = content.entries.filter { $0.file?.pages.isEmpty == false }
    largeFiles = Dictionary(uniqueKeysWithValues: large.map { ($0.path, Self.stored($0)) })
  }

  var index: LogIndex { .zero }
  var tree: MerkleTree { content.tree }
  var countedEntries: Int { content.files }

  /// The entry under the name of its file in the copy.
  private static func stored(_ entry: DirectoryEntry) -> DirectoryEntry {
    DirectoryEntry(
      path: entry.file?.keptName ?? entry.path, mode: entry.mode, content: entry.content,
      attributes: entry.attributes)
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    try content.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    let values = FileValues(entry: { largeFiles[$0] ?? content.entry($0).map(Self.stored) })
    try values.read(keys, in: RootedDirectory(opening: location), onChange: { _ in }, visit)
  }

  func readLists(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try content.values.readLists(keys, visit)
  }
}

extension FileContent {
  /// The name of the file with this content in a `KeptBase`.
  fileprivate var keptName: [UInt8] {
    Array(SHA256.digest(DirectoryRecord(mode: 0o600, content: listing).encode()).description.utf8)
  }
}
