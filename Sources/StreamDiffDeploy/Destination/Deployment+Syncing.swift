import CLinux
import Glibc

/// Makes changes durable, if possible without waiting for the application's writes. All functions block.
///
/// A tree and its seal are durable before the switch, and the switch is durable before `--exec` and the report. What
/// the application has written to excluded or shared files has no such guarantee.
extension Deployment {
  /// What the next tree needs before it becomes the current one.
  /// - Parameter isChecked: whether `--check` has run, which may have added files.
  func syncScope(ofNext entries: [SealedEntry], isChecked: Bool) -> SyncScope {
    guard FileSystemJournal(of: root.root) != nil, let current, let seal = TreeSeal(of: current, at: path),
      let live = try? open(current),
      let next = try? RootedDirectory(opening: TreeLocation(directory: nextPath))
    else { return .fileSystem }
    let added = isChecked ? next.unlinkedFiles(beside: [live], skipping: { _ in false }) : []
    return SyncScope(
      entries, deployed: seal.entries(in: live).entries, added: added, synced: nextScan.takeSyncedFiles())
  }

  /// What a kept tree needs before it becomes the current one again.
  func syncScope(of proof: TreeProof, isChecked: Bool, _ local: LocalPaths) -> SyncScope {
    guard isChecked else { return SyncScope(proof.unsynced) }
    guard let current, let live = try? open(current),
      let kept = try? open(proof.name)
    else { return .fileSystem }
    let added = kept.unlinkedFiles(beside: [live]) { PythonCache.contains($0) || local.isShared($0) }
    return SyncScope(proof.unsynced.union(added.filter { !proof.difference.changed.contains($0) }))
  }

  /// Syncs a tree and its seal.
  func sync(_ scope: SyncScope, of tree: TreeName) throws(FileError) {
    guard case .files(let files) = scope else { return try sync() }
    let root = root
    let top = Array("\(Self.place(of: tree))/".utf8)
    var changes = UnsyncedChanges(areAllKnown: true, isOnlyData: true)
    for file in files.map({ top + $0 }) + [Array(TreeSeal.file(of: tree, at: ".").utf8)] {
      guard let (parent, name) = try? root.parent(of: file) else { return try sync() }
      try changes.note(parent, path: path)
      changes.note(name, in: parent)
    }
    try changes.sync(path: path)
    try syncNames()
  }

  /// Syncs all names, links and modes.
  func syncNames() throws(FileError) {
    guard let journal = FileSystemJournal(of: root.root), let trees = try? root.file(Array(Self.trees.utf8)),
      try journal.commit(through: trees, path: path)
    else { return try sync() }
  }

  /// Syncs the whole file system.
  func sync() throws(FileError) {
    guard streamdiff_syncfs(root.root.descriptor) == 0 else { throw .system("sync", path: path) }
  }
}
