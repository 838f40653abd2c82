import Glibc
import StreamDiffCore
import Synchronization

/// The private copy of a pushed source that a `BaseStore` keeps for the next patch.
///
/// Its directory holds `index`, a `CachedScan` with the source's paths, modes and attributes, and one file for each distinct
/// content, named by a digest of its list of pieces. Many small contents share a `KeptPack`. A file gets its name when it is
/// complete. Nothing is synced, so every read is checked. `summary` is a `CopySummary`; a copy from `--keep-base` of release 0.7.0 or earlier has none.
package struct KeptBase: Sendable {
  /// What a push tells its user about a copy.
  package struct Report: Sendable {
    package let path: String
    package var bytes: UInt64
    package var isAutomatic: Bool = false
    /// Whether this push has created the first automatic copy of its cache.
    package var isFirst: Bool = false
  }

  typealias Summarize = @Sendable (_ isComplete: Bool) -> CopySummary

  private static let summaryName: String = "summary"
  private static let indexName = "index"
  private static let temporaryName = "partial"
  private static let maximumIndexBytes = 1 << 30
  /// A copy that no push has renewed for so long is removed.
  private static let idleSeconds = 30 * 86400
  /// A copy leaves a twentieth of its file system free, or at most so much.
  private static let reserveBytes: UInt64 = 1 << 30

  /// Holds the copies of all keyspaces.
  private let parent: String
  private(set) var name: Digest

  /// Creates nothing.
  init(in cache: String, folder: String, named name: Digest) {
    parent = "\(cache)/\(folder)"
    self.name = name
  }

  var path: String { "\(parent)/\(name)" }

  // MARK: Reading

  /// Blocks.
  var summary: CopySummary? {
    PrivateDirectory.read("\(path)/\(Self.summaryName)", limit: CopySummary.maximumBytes, marksUse: false)
      .flatMap { CopySummary(decoding: $0) }
  }

  /// The copy as the base of a patch to `source`. Blocks.
  /// It leaves out the changed files that are missing or wrong.
  /// - Parameter readsFiles: `false` checks only their sizes. Other damage then fails the patch that reads it.
  /// - Returns: `nil` if there is none.
  func content(asBaseOf source: DirectoryContent, readsFiles: Bool = true, meter: ScanMeter) -> (
    any SyncSource
  )? {
    guard let content = loadIndex(), let location = try? TreeLocation(directory: path).pinned(),
      let files = try? RootedDirectory(opening: location)
    else { return nil }
    var wrong: [[UInt8]: DirectoryEntry?] = [:]
    let needed = content.entries.filter {
      $0.file?.size ?? 0 > 0 && source.entry($0.path)?.hasSameRecord(as: $0) != true
    }
    meter.expect(needed.reduce(0) { $0 + ($1.file?.size ?? 0) })
    var kept = KeptContent(content: content, location: location, packs: Self.packs(in: files))
    for entry in needed {
      guard let file = entry.file, let place = kept.place(of: entry) else { continue }
      let isHeld =
        readsFiles
        ? Self.holds(file, named: place.name, at: place.offset, in: files, meter)
        : place.isPacked || (try? files.status(of: place.name))?.st_size == off_t(file.size)
      if isHeld { continue }
      wrong.updateValue(nil, forKey: entry.path)
      if !place.isPacked { unlink(PathText.cString("\(path)/\(PathText.string(place.name))")) }
    }
    if !wrong.isEmpty { kept.content = content.applying(wrong) }
    return kept
  }

  private static func packs(in files: RootedDirectory) -> [KeptPack] {
    KeptPack.all(among: (try? files.names(in: [])) ?? [], in: files.root)
  }

  private func loadIndex() -> DirectoryContent? {
    PrivateDirectory.read("\(path)/\(Self.indexName)", limit: Self.maximumIndexBytes)
      .flatMap { CachedScan(decoding: $0)?.content(distrusting: []) }
  }

  private static func holds(
    _ file: FileContent, named name: [UInt8], at offset: UInt64, in files: RootedDirectory, _ meter: ScanMeter
  ) -> Bool {
    let batch = 16
    var reader = PieceReader(files, usesChecksums: true, capacity: batch * FastCDC.maximum)
    do {
      for start in stride(from: 0, to: file.pieces.count, by: batch) {
        let run = file.pieces[start...].prefix(batch).map { $0.shifted(by: offset) }[...]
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
  /// - Parameters:
  ///   - siblings: other copies, whose files this one may share.
  ///   - early: what has been copied during the push.
  ///   - mayEdit: allows `KeptEdit`. Pass `false` after a push without a patch, which a damaged copy may have caused.
  ///   - summarize: makes the summary, before the files are written and after all have been.
  /// - Returns: the size of the copy, and the paths that have changed since their scan and are missing from it.
  /// - Throws: a `FileError`, after which no copy is left unless another push is writing it.
  func update(
    to source: DirectorySource, beside siblings: [KeptBase], early: UnnamedCopies?, mayEdit: Bool,
    meter: ScanMeter,
    lockTimeout: Duration,
    summarize: @escaping Summarize
  ) async throws -> (
    bytes: UInt64, missing: [[UInt8]]
  ) {
    let lock = try await lock(timeout: lockTimeout)
    defer { extendLifetime(lock) }
    let isCancelled = Atomic(false)
    return try await withTaskCancellationHandler {
      try await FileThreads.run { () throws in
        do {
          return try write(
            source, in: lock, beside: siblings, early: early, mayEdit: mayEdit, meter, summarize
          ) {
            isCancelled.load(ordering: .relaxed)
          }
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
  private func lock(timeout: Duration) async throws -> OpenFile {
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
    let deadline = ContinuousClock.now + timeout
    while flock(directory.descriptor, LOCK_EX | LOCK_NB) != 0, errno == EWOULDBLOCK {
      guard .now < deadline else { throw FileError(.refused, path: path, "another push is writing it") }
      try await Task.sleep(for: .milliseconds(50))
    }
    return directory
  }

  private func write(
    _ source: DirectorySource, in directory: OpenFile, beside siblings: [KeptBase], early: UnnamedCopies?,
    mayEdit: Bool, _ meter: ScanMeter,
    _ summarize: Summarize, isCancelled: () -> Bool
  ) throws
    -> (bytes: UInt64, missing: [[UInt8]])
  {
    var wanted: [[UInt8]: DirectoryEntry] = [:]
    for entry in source.content.entries {
      if let file = entry.file, file.size > 0 { wanted[file.keptName] = entry }
    }
    var bytes = wanted.values.reduce(UInt64(0)) { $0 + ($1.file?.size ?? 0) }
    let names = try RootedDirectory.names(in: directory, path: path)
    var outdated = Set(names.filter { wanted.removeValue(forKey: $0) == nil })
    for pack in KeptPack.all(among: names, in: directory) where pack.supplies(&wanted) {
      outdated.remove(pack.name)
    }
    for sibling in siblings where !wanted.isEmpty { sibling.supply(&wanted, in: directory) }
    early?.supply(&wanted, in: directory)
    let edits =
      mayEdit ? KeptEdit.plan(for: wanted, taking: &outdated, in: directory, former: loadIndex) : [:]
    // Old contents go first, so that two versions never need space together.
    for name in outdated { directory.removeEntry(name) }
    // In a new file, zeros become holes.
    func piecesToWrite(_ name: [UInt8], _ entry: DirectoryEntry) -> [FileContent.Piece] {
      edits[name]?.pieces ?? entry.file?.pieces.filter { $0.digest != KeptRuns.digestOfZeros } ?? []
    }
    let newBytes = wanted.lazy.flatMap(piecesToWrite).reduce(UInt64(0)) { $0 + UInt64($1.length) }
    try checkSpace(for: newBytes, files: wanted.count, in: directory)
    try save(summarize(false), in: directory)
    try create(Array(Self.indexName.utf8), in: directory) {
      try CachedScan.write(source.content.entries, source.content.tree, to: SpillFile($0, path: path))
    }
    meter.expect(newBytes)
    let tree = try RootedDirectory(opening: source.location)
    try pack(&wanted, of: tree, in: directory, meter, isCancelled)
    var missing: [[UInt8]] = []
    for (name, entry) in wanted.inKeyOrder(by: \.value.path) {
      guard let file = entry.file else { continue }
      do {
        try create(name, from: edits[name]?.name, in: directory) { target in
          guard ftruncate(target.descriptor, off_t(file.size)) == 0 else {
            throw FileError.system("truncate", path: path)
          }
          try copy(piecesToWrite(name, entry), of: entry, in: tree, to: target, meter, isCancelled)
        }
      } catch let error as FileError
        where error.code == .changed || [ENOTDIR, EACCES].contains(error.errorNumber)
      {
        missing.append(entry.path)
        bytes -= file.size
      }
    }
    if missing.isEmpty { try save(summarize(true), in: directory) }
    return (bytes, missing)
  }

  /// Takes the small files out of `wanted`, if they are many. Where no pack can be written, each gets a file of its own.
  private func pack(
    _ wanted: inout [[UInt8]: DirectoryEntry], of tree: RootedDirectory, in directory: OpenFile,
    _ meter: ScanMeter,
    _ isCancelled: () -> Bool
  ) throws {
    var small: [(path: [UInt8], stamp: FileStamp)] = []
    for entry in wanted.values {
      if let stamp = entry.stamp, CopyPolicy.isPacked(fileOf: stamp.size) {
        small.append((entry.path, stamp))
      }
    }
    small.sort { KeyOrder.precedes($0.path, $1.path) }
    var copies = UnnamedCopies(in: path)
    do { try copies.pack(small, in: tree, isCancelled: isCancelled) } catch is FileError { return }
    copies.supply(&wanted, in: directory)
    meter.advance(copies.bytes)
  }

  /// Shares its packs and files with another copy that wants them.
  private func supply(_ wanted: inout [[UInt8]: DirectoryEntry], in directory: OpenFile) {
    guard let files = try? RootedDirectory(directory: path) else { return }
    for pack in Self.packs(in: files) { _ = pack.supplies(&wanted) { link(pack.name, into: directory) } }
    wanted = wanted.filter { !link($0.key, into: directory) }
  }

  /// Gives one of its files a further name in another copy. `KeptEdit` spares such a file.
  /// - Returns: `false` if it lacks the file, or the file system has no hard links.
  private func link(_ name: [UInt8], into directory: OpenFile) -> Bool {
    let file = PathText.cString("\(path)/\(PathText.string(name))")
    return withCString(name) { linkat(AT_FDCWD, file, directory.descriptor, $0, 0) } == 0
  }

  private func save(_ summary: CopySummary, in directory: OpenFile) throws {
    // ext4 flushes a file that a rename puts in the place of another.
    unlinkat(directory.descriptor, Self.summaryName, 0)
    try create(Array(Self.summaryName.utf8), in: directory) { file in
      try file.write(summary.encoded, at: 0, path: path)
    }
  }

  private func checkSpace(for bytes: UInt64, files: Int, in directory: OpenFile) throws(FileError) {
    guard fileSizeLimit == .max else { throw FileError(.tooLarge, path: path, "`ulimit -f` is set") }
    var volume = statvfs()
    guard fstatvfs(directory.descriptor, &volume) == 0, volume.f_blocks > 0 else { return }
    let block = UInt64(volume.f_frsize)
    let needed = bytes + UInt64(files) * block
    let reserve = min(Self.reserveBytes, UInt64(volume.f_blocks) * block / 20)
    guard needed > 0, needed + reserve > UInt64(volume.f_bavail) * block else { return }
    throw FileError(
      .noSpace, path: path,
      "too little disk space for \(needed) more bytes; STREAMDIFF_CACHE_DIR names another directory")
  }

  /// - Parameter old: the file that `fill` gets instead of an empty one. It loses its name before it changes.
  private func create(
    _ name: [UInt8], from old: [UInt8]? = nil, in directory: OpenFile, _ fill: (OpenFile) throws -> Void
  ) throws {
    if let old,
      withCString(old, { renameat(directory.descriptor, $0, directory.descriptor, Self.temporaryName) }) != 0
    {
      throw FileError.system("rename", path: path)
    }
    let flags = old == nil ? O_CREAT | O_EXCL : O_NOFOLLOW
    let descriptor = openat(directory.descriptor, Self.temporaryName, O_RDWR | O_CLOEXEC | flags, 0o600)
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

  /// Copies in the kernel, which shares blocks where the file system can. It reads the copy back only if the file's times
  /// have changed since the scan. A change that they miss costs one patch, because every read of the copy is checked.
  private func copy(
    _ pieces: [FileContent.Piece], of entry: DirectoryEntry, in tree: RootedDirectory, to target: OpenFile,
    _ meter: ScanMeter, _ isCancelled: () -> Bool
  ) throws {
    func isAsScanned() throws -> Bool { try FileStamp(tree.status(of: entry.path)) == entry.stamp }
    var runs = KeptRuns(into: target, of: entry.path, in: tree, usesChecksums: true)
    runs.readsBack = try !isAsScanned()
    for piece in pieces {
      if isCancelled() { throw CancellationError() }
      meter.advance(UInt64(piece.length))
      try runs.add(piece, of: entry.path, at: piece.offset)
    }
    try runs.finish()
    guard try runs.readsBack || isAsScanned() else { throw tree.changed(entry.path) }
  }

  // MARK: Disk space

  /// An upper bound of the disk space that a copy of this content takes, with its index.
  static func diskBytes(of content: DirectoryContent, inBlocksOf block: UInt64) -> UInt64 {
    var bytes = UInt64(CopySummary.maximumBytes) + 4 * block
    for entry in content.entries {
      bytes += UInt64(256 + entry.path.count)
      guard let file = entry.file else { continue }
      bytes += CopyPolicy.diskBytes(ofFileOf: file.size, inBlocksOf: block) + 48 * UInt64(file.pieces.count)
    }
    return bytes
  }

  /// The disk space that the copy takes, or will take when it is complete. Blocks.
  var diskBytes: UInt64 {
    if let summary { return summary.diskBytes }
    guard let files = try? RootedDirectory(directory: path) else { return 0 }
    let names = (try? files.names(in: [])) ?? []
    return names.compactMap { try? files.status(of: $0) }.reduce(0) { $0 + 512 * UInt64($1.st_blocks) }
  }

  /// The other copies in its folder, with the most recently used one first. Blocks.
  func neighbors() -> [KeptBase] {
    guard let copies = try? RootedDirectory(directory: parent) else { return [] }
    var found: [(copy: KeptBase, used: (Int, Int))] = []
    for entry in (try? copies.names(in: [])) ?? [] {
      guard let other = Digest(hex: PathText.string(entry)), other != name,
        let status = try? copies.status(of: entry),
        status.st_uid == geteuid()
      else { continue }
      var copy = self
      copy.name = other
      found.append((copy, (status.st_mtim.tv_sec, status.st_mtim.tv_nsec)))
    }
    return found.sorted { $0.used > $1.used }.map(\.copy)
  }

  /// Blocks.
  func markUsed() { utimensat(AT_FDCWD, PathText.cString(path), nil, AT_SYMLINK_NOFOLLOW) }

  // MARK: Removal

  /// Blocks, and ignores failures.
  func remove() {
    try? RootedDirectory(directory: parent).removeTree(Array("\(name)/".utf8))
  }

  /// Removes the idle copies of all keyspaces. Blocks, and ignores failures.
  func pruneIdle() {
    guard let copies = try? RootedDirectory(directory: parent) else { return }
    for name in (try? copies.names(in: [])) ?? [] where Digest(hex: PathText.string(name)) != nil {
      guard let status = try? copies.status(of: name), status.st_mtim.tv_sec < time(nil) - Self.idleSeconds
      else { continue }
      try? copies.removeTree(name + [UInt8(ascii: "/")])
    }
  }
}
