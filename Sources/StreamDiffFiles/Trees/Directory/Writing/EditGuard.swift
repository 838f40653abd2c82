import Glibc
import StreamDiffCore
import Synchronization

/// Keeps a pull from destroying what another process has written since the scan.
///
/// One `stat` settles the usual case. If only a file's times or inode number differ, its bytes decide, so that neither
/// `touch` nor a file system with unstable inode numbers holds a pull back.
///
/// It is no lock. It misses a write between the `stat` and the rename, a later write through a descriptor of the old
/// file, and an edit that keeps the size and the modification time. A deployment does not check at all, and neither
/// does a pull with both `--follow` and `--delete`.
struct EditGuard {
  /// Whether the keyspace's version replaces an edited file all the same, as it does for a follower.
  let undoesEdits: Bool
  private let tree: RootedDirectory
  private let scanned: DirectoryContent
  /// Entries that the scan has not read. Nothing tells whether they have changed.
  private let unread: Set<[UInt8]>
  private let editedBeforeScan: Set<[UInt8]>

  init(_ tree: RootedDirectory, _ scan: DirectoryScan, after attempts: PullAttempts, undoesEdits: Bool) {
    self.undoesEdits = undoesEdits
    self.tree = tree
    scanned = scan.content
    unread = Set(scan.unread.map(\.path) + scan.unopened)
    editedBeforeScan = attempts.begin(with: scan.content)
  }

  /// Call this just before replacing or removing the file or link at `path`.
  ///
  /// - Parameter expected: what the pull believes to be there; `nil` stands for what the scan has found.
  /// - Throws: `.changed` if the path has other content.
  func check(_ path: [UInt8], holds expected: DirectoryEntry?) throws(FileError) {
    // The caller's own system call reports a path that cannot be reached.
    guard let status = try? tree.status(of: path) else { return }
    let type = status.st_mode & S_IFMT
    guard type == S_IFREG || type == S_IFLNK else { return }
    guard let entry = expected ?? scanned.entry(path) else {
      if isUnread(path) { return }
      throw refusal(of: path, "created")
    }
    guard !editedBeforeScan.contains(path), isUnchanged(entry, status) else {
      throw refusal(of: path, "edited")
    }
  }

  private func refusal(of path: [UInt8], _ verb: String) -> FileError {
    FileError(
      .changed, path: tree.display(path), "was \(verb) during the pull, and the next one may not keep it")
  }

  private func isUnread(_ path: [UInt8]) -> Bool {
    !path.isEmpty && (unread.contains(path) || isUnread(BytePath(path).parent))
  }

  private func isUnchanged(_ entry: DirectoryEntry, _ status: stat) -> Bool {
    if case .link(let target) = entry.content {
      return (try? FileReader(tree).target(of: entry.path)) == target
    }
    let now = FileStamp(status)
    guard let file = entry.file, status.isFile, now.size == file.size else {
      return false
    }
    if let stamp = entry.stamp ?? scanned.entry(entry.path)?.stamp, stamp.hasSameData(as: now) {
      // The pull changes the ctime itself when it adds or removes another name of the inode.
      if stamp.changed == now.changed || stamp.links != now.links { return true }
    }
    var reader = PieceReader(tree)
    do {
      for piece in file.pieces { try reader.read(piece, of: entry.path) { _ in } }
      return true
    } catch {
      // The pull may have given the file a mode that forbids reading it.
      return entry.stamp == nil && (error as? FileError)?.errorNumber == EACCES
    }
  }
}

/// What the earlier attempts of one pull have found and written. A pull scans its destination again after a full disk, or
/// after a wrong guess about the keyspace, and that scan must not take an edit for old content.
final class PullAttempts: Sendable {
  private struct State {
    var firstScan: DirectoryContent?
    var written: [PendingContent] = []
    var spareNames: Set<[UInt8]> = []

    func explains(_ entry: DirectoryEntry) -> Bool {
      if entry.kind == .directory || spareNames.contains(entry.path) { return true }
      let first = firstScan?.entry(entry.path)
      if let stamp = first?.stamp, stamp == entry.stamp { return true }
      let content = entry.record.content
      if first?.record.content == content { return true }
      return written.contains { $0[entry.path]?.record.content == content }
    }
  }

  private let state: Mutex<State> = Mutex(State())

  /// - Returns: the paths that another process has written since the first scan.
  func begin(with scan: DirectoryContent) -> Set<[UInt8]> {
    let earlier = state.withLock { $0 }
    guard earlier.firstScan != nil else {
      state.withLock { $0.firstScan = scan }
      return []
    }
    return Set(scan.entries.filter { !earlier.explains($0) }.map(\.path))
  }

  func end(with writer: DirectoryWriter) {
    let written = writer.reported
    let spareNames = writer.staged.spares.values.map(\.path)
    state.withLock { state in
      state.written.append(written)
      state.spareNames.formUnion(spareNames)
    }
  }
}
