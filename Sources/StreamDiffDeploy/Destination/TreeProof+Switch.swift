import Glibc
import StreamDiffCore

/// Gives a proven tree what a new one would have had, and tells the caches of the switch. All functions block.
extension TreeProof {
  /// The seal of the tree as it is, for a version whose number may be new.
  func listing(as target: TreeSeal) -> TreeSeal { target.listing(seal.isArchive ? sealed : [top] + sealed) }

  /// - Parameter isForCheck: whether `--check` will run, which must neither find its old output nor reach the live tree's files.
  ///   Otherwise the `Handover` replaces those, since a process may still use them.
  func removeStalePaths(in deployment: Deployment, isForCheck: Bool, _ local: LocalPaths) throws(FileError) {
    let tree = try deployment.open(name)
    let record = isForCheck ? CarryRecord() : CarryRecord(of: name, at: deployment.path)
    for path in stale.reversed() {
      if DirectoryKey.isDirectory(path) {
        // It stays if it still has entries.
        if (try? tree.names(in: path))?.isEmpty == true { try tree.removeTree(path) }
      } else if [record.linked, record.built, record.moved].allSatisfy({ $0[path] == nil }) {
        try tree.removeTree(path)
      }
    }
    // Otherwise the output of a failed check would be carried into the live tree, as the late files of an old process are.
    if isForCheck { CarryRecord.remove(of: name, at: deployment.path) }
    var waiting = excluded
    while var path = waiting.popLast() {
      if !DirectoryKey.isDirectory(path), try tree.status(of: path).st_mode & S_IFMT == S_IFDIR {
        path.append(UInt8(ascii: "/"))
      }
      if local.isDisposable(path) {
        try tree.removeTree(path)
      } else if DirectoryKey.isDirectory(path), local.hasDisposable {
        waiting += try tree.entries(in: path).map(\.path)
      }
    }
  }

  /// Gives the files that differ from the current tree's a new modification time, since an HTTP cache would take an older one
  /// for unchanged. An archive keeps its times.
  /// - Returns: the first file that has changed since the proof, or cannot get the time.
  mutating func renewTimes(in deployment: Deployment) throws(FileError) -> [UInt8]? {
    guard !seal.isArchive else { return nil }
    let tree = try deployment.open(name)
    let current = try? RootedDirectory(
      opening: TreeLocation(directory: Deployment.basePath(in: deployment.path)))
    var (linked, digests): ([FileStamp.Identity: stat], Set<UInt64>) = ([:], [])
    defer { if !linked.isEmpty { restampOtherSeals(linked, digests, in: deployment) } }
    for index in entries.indices
    where entries[index].kind == .file && difference.changed.contains(entries[index].path) {
      let path = entries[index].path
      // Without a time, `utimensat` sets the present, which needs only the right to write.
      let time = ServedTime.following(try? current?.status(of: path), insteadOf: Glibc.time(nil))
      guard let (parent, name) = try? tree.parent(of: path),
        let before = try? tree.status(of: path, named: name, in: parent),
        FileStamp(before) == entries[index].stamp,
        withCString(name, { utimensat(parent.descriptor, $0, time, AT_SYMLINK_NOFOLLOW) }) == 0,
        let after = try? tree.status(of: path, named: name, in: parent)
      else { return path }
      entries[index].stamp = FileStamp(after)
      sealed[index] = sealed[index].restamped(after)
      guard after.st_nlink > 1 else { continue }
      linked[FileStamp(before).identity] = before
      digests.insert(sealed[index].digest)
    }
    return nil
  }

  /// Call it after the switch.
  /// - Parameters:
  ///   - former: the tree that was current.
  ///   - completeRoot: that of the entire keyspace.
  func updateCaches(
    leaving former: TreeName?, completeRoot: Digest?, in deployment: Deployment, _ local: LocalPaths
  ) {
    let lists = FormerFiles(at: deployment.path)
    if let former {
      let left = currentScan?.knownFiles.filter {
        difference.changed.contains($0.path) || difference.deleted.contains($0.path)
      }
      lists.add(left ?? [], to: former)
    }
    lists.keep(of: ((try? deployment.deployedTrees()) ?? []).filter { $0 != name })
    guard let cache = deployment.scanCache(of: name) else { return }
    let content = currentScan?.content(of: entries).content ?? DirectoryContent(entries)
    deployment.nextScan.note(content, for: cache)
    guard content.tree.root == seal.root, let exclusions = try? Exclusions(local.patterns) else { return }
    cache.appliedPaths.save(content)
    cache.lastPull.save(completeRoot ?? seal.root, pulledAs: seal.root, without: exclusions)
  }

  /// Keeps the trees that share a file with a new time from looking edited.
  /// - Parameters:
  ///   - before: the former status of those files.
  ///   - digests: their contents.
  private func restampOtherSeals(
    _ before: [FileStamp.Identity: stat], _ digests: Set<UInt64>, in deployment: Deployment
  ) {
    for other in (try? deployment.deployedTrees()) ?? [] where other != name {
      guard let seal = TreeSeal(of: other, at: deployment.path), var entries = seal.sortedEntries,
        let tree = try? deployment.open(other)
      else { continue }
      var isChanged = false
      for index in entries.indices where digests.contains(entries[index].digest) {
        guard let status = try? tree.status(of: entries[index].path),
          let old = before[FileStamp(status).identity],
          entries[index].state(given: old) == .intact
        else { continue }
        entries[index] = entries[index].restamped(status)
        isChanged = true
      }
      if isChanged { seal.listing(entries).save(for: other, at: deployment.path, isDurable: true) }
    }
  }
}
