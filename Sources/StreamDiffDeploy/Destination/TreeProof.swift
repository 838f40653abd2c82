import Glibc
import StreamDiffCore

/// Shows in one walk that a kept tree has its version and no data of its own, so that a rollback can switch to the tree itself.
///
/// The seal says what each file must hold, but its sizes and times prove nothing. A file counts only if the scan cache or the
/// `FormerFiles` have its whole stamp, which includes the change time. Any other file is read.
///
/// At the switch, the tree keeps its name, so after a revert only the seal and `STREAMDIFF_VERSION` have the new
/// number. `--check` runs under that name, where a program from the tree's last turn may still be running. If anything
/// else was edited or added, the pull links a new tree from the kept one instead, and
/// fetches the edited files.
struct TreeProof: Sendable {
  enum Finding: Sendable {
    case proven(TreeProof)
    case edited(TreeEdits)
    /// The tree has no complete seal, cannot be read, or holds something that a new tree would lack.
    case doubtful
  }

  /// What the walk has found, before any file is read.
  private struct Listing: Sendable {
    /// The entries of the version, and the seal's entry for each.
    var found: [FoundEntry] = []
    var sealed: [SealedEntry] = []
    /// The files that are missing, or known to differ without a read.
    var changed: [[UInt8]] = []
    var excluded: [[UInt8]] = []
    var stale: [[UInt8]] = []
    var isDoubtful: Bool = false
  }

  /// The scans that earlier rounds have saved.
  private struct Knowledge: Sendable {
    var scan: CachedScan?
    var former: [DirectoryEntry] = []
  }

  let name: TreeName
  let seal: TreeSeal
  let time: ContinuousClock.Instant = .now
  /// The entries of the version in key order. Only an archive has one for the top directory.
  var entries: [DirectoryEntry]
  /// The seal's entry for each of them, with the present stamp.
  var sealed: [SealedEntry]
  let top: SealedEntry
  let difference: TreeDifference
  /// The changed files that no earlier switch is known to have synced.
  let unsynced: Set<[UInt8]>
  /// The top-most paths that belong to the application.
  let excluded: [[UInt8]]
  /// The added entries that are `ExpendableFiles` or in the `CarryRecord`, and the directories above them, in key order.
  let stale: [[UInt8]]
  /// The content of the scan cache, which is usually that of the current tree.
  let currentScan: CachedScan?

  /// Changes nothing.
  /// - Parameter readsEverything: trusts no stamp.
  static func find(for name: TreeName, in deployment: Deployment, _ local: LocalPaths, readsEverything: Bool)
    async
    -> Finding
  {
    let place = deployment.path(of: name)
    async let loading = FileThreads.run { readsEverything ? Knowledge() : knowledge(in: deployment) }
    let walked = await FileThreads.run { () -> (TreeSeal, SealedEntry, Listing)? in
      guard let seal = TreeSeal(of: name, at: deployment.path), let sealed = seal.sortedEntries,
        let top = sealed.first, top.path.isEmpty,
        let listing = try? list(
          place, sealed, CarryRecord(of: name, at: deployment.path), isArchive: seal.isArchive, local)
      else { return nil }
      return (seal, top, listing)
    }
    let known = await loading
    let earlier = CachedScan((known.scan?.knownFiles ?? []) + known.former, tree: MerkleTree())
    guard let (seal, top, listing) = walked,
      let read = await read(listing.found, in: place, earlier: earlier, isArchive: seal.isArchive)
    else { return .doubtful }
    return await FileThreads.run {
      var (entries, sealed, edited): ([DirectoryEntry], [SealedEntry], [[UInt8]]) = ([], [], listing.changed)
      var own: [(path: [UInt8], inode: UInt64)] = []
      for (index, entry) in read.enumerated() {
        guard let confirmed = listing.sealed[index].confirmed(by: entry) else {
          // Python and the readers of a SQLite database rewrite such files.
          let isRewritten = PythonCache.contains(entry.path) || WriteAheadFile(entry.path)?.isIndex == true
          if !isRewritten || readsEverything { edited.append(entry.path) }
          continue
        }
        entries.append(entry)
        sealed.append(confirmed)
        if entry.kind != .directory { own.append((entry.path, listing.found[index].stamp.identity.inode)) }
      }
      guard edited.isEmpty else { return .edited(TreeEdits(edited.sorted { KeyOrder.precedes($0, $1) })) }
      // Only the root covers the owners, times and attributes of an archive.
      guard !listing.isDoubtful, !seal.isArchive || DirectoryContent(entries).tree.root == seal.root else {
        return .doubtful
      }
      let difference = TreeDifference(
        of: own, directories: Set(sealed.filter(\.isDirectory).map(\.path)), inDeploymentAt: deployment.path,
        local)
      let formerStamps = Set(known.former.compactMap(\.stamp))
      let unsynced = entries.filter { entry in
        guard entry.kind == .file, difference.changed.contains(entry.path) else { return false }
        return entry.stamp.map(formerStamps.contains) != true
      }
      return .proven(
        TreeProof(
          name: name, seal: seal, entries: entries, sealed: sealed, top: top, difference: difference,
          unsynced: Set(unsynced.map(\.path)), excluded: listing.excluded, stale: listing.stale,
          currentScan: known.scan))
    }
  }

  /// - Returns: an entry for each found one; `nil` unless all can be read.
  private static func read(_ found: [FoundEntry], in place: String, earlier: CachedScan, isArchive: Bool)
    async
    -> [DirectoryEntry]?
  {
    // Outside an archive, only the mode of a directory counts.
    let wanted = found.filter { isArchive || $0.kind != .directory }
    guard
      let files = try? await ScannedFiles.read(wanted, in: TreeLocation(directory: place), earlier: earlier),
      files.unread.isEmpty
    else { return nil }
    if isArchive { return files.entries.markingHardLinks() }
    var rest = files.entries[...]
    return found.map { $0.kind == .directory ? DirectoryEntry($0, content: .directory) : rest.removeFirst() }
  }

  /// Blocks.
  private static func knowledge(in deployment: Deployment) -> Knowledge {
    let lists = FormerFiles(at: deployment.path)
    return Knowledge(
      scan: deployment.base.flatMap(deployment.scanCache)?.load(),
      former: ((try? deployment.deployedTrees()) ?? []).flatMap(lists.load))
  }

  /// Walks the tree, and pairs its entries with those of the seal. Blocks.
  /// - Returns: `nil` in doubt.
  private static func list(
    _ place: String, _ sealed: [SealedEntry], _ record: CarryRecord, isArchive: Bool, _ local: LocalPaths
  )
    throws
    -> Listing?
  {
    let tree = try RootedDirectory(opening: TreeLocation(directory: place))
    let walk = try DirectoryWalk(
      tree, ScanOptions(exclusions: Exclusions(local.patterns), isArchive: isArchive))
    guard walk.unread.isEmpty, walk.setIDFiles.isEmpty,
      sealed[0].state(given: try tree.status(of: [])) == .intact
    else { return nil }
    let logs = WriteAheadFiles(in: tree, local)
    var listing = Listing(excluded: walk.excluded)
    listing.isDoubtful =
      !walk.skipped.isEmpty || !walk.partialFiles.isEmpty
      || walk.excluded.contains { logs.staysBehind($0) && !logs.holdsNoData($0) }
      || local.shared.contains { !SharedLinks.isLinked($0, in: tree) && tree.stamp(of: $0.path) != nil }
    listing.found.reserveCapacity(sealed.count)
    listing.sealed.reserveCapacity(sealed.count)
    let excluded = ExcludedPaths(walk.excluded)
    var rest = sealed.dropFirst(isArchive ? 0 : 1)
    func passMissingEntries(before path: [UInt8]?) {
      while let entry = rest.first, path.map({ KeyOrder.precedes(entry.path, $0) }) ?? true {
        rest.removeFirst()
        if entry.isBytecode || local.contains(entry.path) || logs.explainsChange(of: entry) { continue }
        // A directory may be listed only because it held an excluded file.
        if entry.isDirectory { listing.isDoubtful = true } else { listing.changed.append(entry.path) }
      }
    }
    for found in walk.found {
      passMissingEntries(before: found.path)
      if let entry = rest.first, entry.path == found.path, !entry.isBytecode,
        entry.isRewritten(toBytes: found.bytes)
      {
        listing.changed.append(rest.removeFirst().path)
      } else if rest.first?.path == found.path {
        listing.found.append(found)
        listing.sealed.append(rest.removeFirst())
      } else if !PythonCache.contains(found.path), !logs.holdsNoData(found.path),
        !excluded.hasPath(below: found.path)
      {
        listing.stale.append(found.path)
      }
    }
    passMissingEntries(before: nil)
    if !holdsNoData(listing.stale, in: tree, sealed, record, local) { listing.isDoubtful = true }
    return listing
  }

  /// - Parameter added: in key order, so the entries of a directory follow it.
  private static func holdsNoData(
    _ added: [[UInt8]], in tree: RootedDirectory, _ sealed: [SealedEntry], _ record: CarryRecord,
    _ local: LocalPaths
  ) -> Bool {
    guard !added.isEmpty else { return true }
    let expendable = ExpendableFiles(
      among: added, in: tree, shipped: Set(sealed.filter(\.isDirectory).map(\.path)), local)
    return zip(added, added.dropFirst() + [[]]).allSatisfy { path, next in
      guard let status = try? tree.status(of: path) else { return false }
      return status.isDirectory && next.starts(with: path) || record.isLinked(path, status)
        || record.isBuilt(path, status)
        || expendable.contains(path, status, isAdded: true, in: tree)
    }
  }
}
