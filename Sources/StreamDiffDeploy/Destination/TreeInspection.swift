import Glibc
import StreamDiffCore

/// How a tree differs from its seal. It ignores what programs have added, and the paths that belong to the application.
struct TreeInspection: Sendable {
  let path: String
  /// The entries that are as the pull has verified them, with their present stamps.
  private(set) var intact: [SealedEntry] = []
  /// The entries that have changed and still exist. Bytecode is not among them.
  private var edited: [[UInt8]] = []
  /// The shipped files in `__pycache__` that have changed.
  private(set) var changedBytecode: [[UInt8]] = []
  /// The files that have a set-id bit although the tree is no archive. A pull neither sees nor removes such a bit.
  private(set) var setIDFiles: [[UInt8]] = []
  /// The edited files of which `SealedEntry.isRewritten` holds.
  private var rewritten: [[UInt8]] = []
  private var removed: [[UInt8]] = []
  /// Counts the removed files whose names the seal does not have.
  private var lostFiles: Int = 0
  private var touched: [(entry: SealedEntry, status: stat)] = []
  /// Whether each touched file that has been read has its content.
  private var verdicts: [FileStamp: Bool] = [:]
  /// Whether the tree has no seal, so that nothing tells which of its files differ.
  private let isUnsealed: Bool
  private var isArchive: Bool
  /// The root of a tree without digests, if its content fits its name.
  private var root: Digest?
  /// Set once a directory differs from the seal. It may be a link now, which no path must follow.
  private var hasChangedDirectory: Bool = false

  /// Compares only sizes, times and modes. Blocks.
  /// - Parameter comparesChangeTimes: for a seal whose files have gained or lost no name since. It reveals an edit that has
  ///   kept the modification time.
  /// - Returns: `nil` if the tree is gone.
  init?(of path: String, _ seal: TreeSeal?, _ local: LocalPaths, comparesChangeTimes: Bool = false) {
    guard let tree = try? RootedDirectory(directory: path) else { return nil }
    self.path = path
    isArchive = seal?.isArchive ?? false
    isUnsealed = seal == nil
    guard let (entries, lostFiles) = seal?.entries(in: tree) else {
      tree.forEachFile(skipping: local.contains) { path, status in
        touched.append((SealedEntry(path, status, stamp: SealedEntry.stamp(ofUnverified: status)), status))
      }
      return
    }
    self.lostFiles = lostFiles
    intact.reserveCapacity(entries.count)
    for entry in entries { compare(entry, in: tree, local, byChangeTime: comparesChangeTimes) }
  }

  /// Also reads the files that have other modification times, for example because a command has touched one to make a server
  /// reload.
  /// - Parameters:
  ///   - name: verifies a tree whose seal has no digests.
  ///   - earlier: saves reading the files that it has read, unless they have changed again.
  static func reading(
    _ path: String, named name: TreeName?, _ seal: TreeSeal?, _ local: LocalPaths,
    after earlier: TreeInspection? = nil, comparesChangeTimes: Bool = false
  ) async -> TreeInspection? {
    guard
      var found = await FileThreads.run({
        TreeInspection(of: path, seal, local, comparesChangeTimes: comparesChangeTimes)
      })
    else { return nil }
    if let earlier { found.recall(earlier) }
    guard !found.touched.isEmpty else { return found }
    if found.touched.allSatisfy({ $0.entry.digest != 0 }) {
      await found.readTouchedFiles()
    } else {
      await found.readTree(named: name, local)
    }
    return found
  }

  /// `nil` if the tree is as the pull has verified it.
  var edits: TreeEdits? {
    guard !edited.isEmpty || !removed.isEmpty || lostFiles > 0 else { return nil }
    let paths = isUnsealed ? [] : edited + removed
    return TreeEdits(paths.sorted { KeyOrder.precedes($0, $1) })
  }

  /// Whether an entry has a mode that a comparison with the keyspace would not notice.
  var hasHiddenModes: Bool { !setIDFiles.isEmpty || edited.contains([]) }

  /// The keyspace's files and links that a new tree can be linked from, if a pull repairs the edited ones. It would not remove a
  /// set-id bit, so such a file is left out, as is a rewritten one.
  var files: Set<[UInt8]> {
    let unread = touched.map(\.entry).filter { !$0.isBytecode }
    let paths = (intact + unread).map(\.path) + edited
    return Set(paths.filter { !$0.isEmpty && !DirectoryKey.isDirectory($0) }).subtracting(
      setIDFiles + rewritten)
  }

  /// The seal of a tree that has none, once its content has been found to fit its name.
  func seal(for name: TreeName) -> TreeSeal? {
    root.map {
      TreeSeal(
        .init(.init(version: name.version ?? 0, root: $0)), root: $0, isArchive: isArchive, publisher: nil)
    }
  }

  /// Frees the memory that a later inspection does not need.
  mutating func forgetIntactEntries() { intact = [] }

  private mutating func compare(
    _ entry: SealedEntry, in tree: RootedDirectory, _ local: LocalPaths, byChangeTime: Bool
  ) {
    let status: stat
    do {
      status = try hasChangedDirectory ? tree.status(of: entry.path) : tree.directStatus(of: entry.path)
    } catch {
      // A version may have a directory that its owner cannot enter. That directory's own entry shows a change of its mode.
      guard error.errorNumber != EACCES else { return intact.append(entry) }
      if WriteAheadFiles(in: tree, local).explainsChange(of: entry) { return }
      // A directory may be listed only because it held an excluded file.
      if !entry.isDirectory, !entry.isBytecode, !local.contains(entry.path) { removed.append(entry.path) }
      return
    }
    let hasSetID = !isArchive && !entry.isDirectory && status.st_mode & (S_ISUID | S_ISGID) != 0
    let state = hasSetID ? .edited : entry.state(given: status, comparesChangeTime: byChangeTime)
    if state == .intact { return intact.append(entry.restamped(status)) }
    if entry.isDirectory { hasChangedDirectory = true }
    guard !local.contains(entry.path) else { return }
    if !hasSetID, WriteAheadFiles(in: tree, local).explainsChange(of: entry) { return }
    if hasSetID { setIDFiles.append(entry.path) }
    if entry.isRewritten(toBytes: UInt64(status.st_size)) { rewritten.append(entry.path) }
    if state == .touched, entry.digest != 0 || !entry.isBytecode {
      touched.append((entry, status))
    } else {
      noteEdit(of: entry)
    }
  }

  private mutating func noteEdit(of entry: SealedEntry) {
    if entry.isBytecode { changedBytecode.append(entry.path) } else { edited.append(entry.path) }
  }

  /// Takes the earlier verdicts on files that have kept their stamps.
  private mutating func recall(_ earlier: TreeInspection) {
    // Without digests, a verdict holds only for all touched files together.
    let isSameSet = Set(touched.map { FileStamp($0.status) }) == Set(earlier.verdicts.keys)
    for (entry, status) in exchange(&touched, with: []) {
      if entry.digest != 0 || isSameSet, let isIntact = earlier.verdicts[FileStamp(status)] {
        settle(entry, status, isIntact: isIntact)
      } else {
        touched.append((entry, status))
      }
    }
  }

  private mutating func settle(_ entry: SealedEntry, _ status: stat, isIntact: Bool) {
    verdicts[FileStamp(status)] = isIntact
    if isIntact { intact.append(entry.restamped(status)) } else { noteEdit(of: entry) }
  }

  private mutating func readTouchedFiles() async {
    let found = touched.map { FoundEntry($0.entry.path, $0.status, isArchive: false) }
    let read = (try? await ScannedFiles.read(found, in: TreeLocation(directory: path)))?.entries ?? []
    let digests = Dictionary(read.map { ($0.path, SealedEntry.digest(of: $0)) }) { first, _ in first }
    for (entry, status) in exchange(&touched, with: []) {
      settle(entry, status, isIntact: digests[entry.path] == entry.digest)
    }
  }

  /// Compares the root of all files with the tree's name.
  private mutating func readTree(named name: TreeName?, _ local: LocalPaths) async {
    let all = files.union(touched.map(\.entry.path))
    for isArchive in isUnsealed ? [false, true] : [isArchive] where root == nil {
      guard let name else { break }
      root = await Self.root(of: all, in: path, matching: name, isArchive: isArchive, local)
      if root != nil { self.isArchive = isArchive }
    }
    for (entry, status) in exchange(&touched, with: []) {
      settle(entry, status, isIntact: root != nil)
    }
  }

  private static func root(
    of files: Set<[UInt8]>, in path: String, matching name: TreeName, isArchive: Bool, _ local: LocalPaths
  ) async -> Digest? {
    guard
      let scan = try? await DirectoryScan.run(
        TreeLocation(directory: path),
        ScanOptions(exclusions: Exclusions(local.patterns), isArchive: isArchive), meter: ScanMeter())
    else { return nil }
    let all = scan.content.entries
    return await FileThreads.run {
      let own = all.filter { $0.kind == .directory || files.contains($0.path) }
      // A directory that holds only the application's files may or may not be part of the version.
      let added = all.filter { $0.kind != .directory && !files.contains($0.path) }.map(\.path)
      let doubtful = Set((added + local.shared.map(\.path)).flatMap { BytePath($0).parents }).subtracting(
        files.flatMap { BytePath($0).parents })
      return [own.filter { !doubtful.contains($0.path) }, own].map { DirectoryContent($0).tree.root }.first(
        where: name.matches)
    }
  }
}
