import Glibc
import StreamDiffCore

/// A linked copy of the current tree, which an idle follower makes so that its next update need not. Calls block.
///
/// The copy lacks the local paths: an application's files get no second name before a switch is near. Only the process that
/// has made a copy uses it, so one that a kill or a power cut has left is never trusted.
struct SpareTree: Sendable {
  /// A smaller tree is linked within a few milliseconds.
  static let leastFiles: Int = 500
  /// A follower that ends has 2 s, so it leaves the removal of a larger tree to the next pull.
  static let mostFilesToRemoveAtEnd: Int = 20_000

  private struct Directory {
    let path: [UInt8]
    /// The stamp in the current tree before the linking. Each new, removed or replaced name changes it. `nil` if the directory
    /// holds a local path, bytecode or a `WriteAheadFile`, or if the stamp was too recent to show the next change.
    let original: FileStamp?
    let copy: FileStamp
  }

  let path: String
  let fileCount: Int
  let ownerWarning: String?
  var scan: NextTreeScan.Prepared?
  private let tree: TreeName
  private let patterns: [String]
  /// Parents first.
  private let directories: [Directory]
  private var linked: LinkedDirectories = LinkedDirectories()
  /// The last change of the copy, which is that of its top directory.
  private let completion: timespec

  /// - Parameters:
  ///   - path: an empty directory on the file system of `current`.
  ///   - beforeEntry: its error ends the linking.
  init(
    linking current: String, named tree: TreeName, into path: String, _ local: LocalPaths,
    shipped: ShippedFiles, didLink: TreeLinker.LinkObserver?,
    beforeEntry: @escaping () throws(FileError) -> Void
  )
    throws(FileError)
  {
    (self.path, self.tree, patterns) = (path, tree, local.patterns)
    let original = try RootedDirectory(directory: current)
    var stamps: [[UInt8]: FileStamp] = [:]
    var subdirectories: [[UInt8]: [[UInt8]]] = [:]
    var withOwnFiles: Set<[UInt8]> = []
    let linker = try TreeLinker(
      sparing: current, into: path, local, shipped: shipped, didLink: didLink, beforeEntry: beforeEntry
    ) {
      entry, isLinked in
      if DirectoryKey.isDirectory(entry) {
        subdirectories[BytePath(entry).parent, default: []].append(entry)
      } else if !isLinked {
        withOwnFiles.insert(BytePath(entry).parent)
      }
      if !entry.isEmpty, local.contains(entry) {
        if !local.isDisposable(entry) { stamps[BytePath(entry).parent] = nil }
      } else if WriteAheadFile(entry) != nil {
        stamps[BytePath(entry).parent] = nil
      } else if local.hasKept, DirectoryKey.isDirectory(entry), shipped.lacks(entry) {
        // It may get an excluded file.
        stamps[BytePath(entry).parent] = nil
      } else if DirectoryKey.isDirectory(entry) {
        stamps[entry] = Self.stamp(ofDirectory: entry, in: original)
      }
    }
    if let first = linker.omitted.listed.first { throw FileError(.refused, first.reason) }
    let copy = try RootedDirectory(directory: path)
    var directories: [Directory] = []
    for path in linker.directories {
      let stamp = FileStamp(try copy.directStatus(of: path))
      directories.append(Directory(path: path, original: stamps[path], copy: stamp))
      guard let original = stamps[path], !withOwnFiles.contains(path) else { continue }
      linked.pairs[path] = .init(original: original, copy: stamp, subdirectories: subdirectories[path] ?? [])
    }
    completion = try copy.status(of: []).st_ctim
    (self.directories, fileCount, ownerWarning) = (directories, linker.linked, linker.ownerWarning)
  }

  /// Read it before changing the copy. It is `nil` while a change might leave the copy's stamps as they are.
  var linkedDirectories: LinkedDirectories? { Self.isBeyondTick(completion) ? linked : nil }

  /// Another pull may have removed the copy, or replaced it by its own.
  var exists: Bool {
    let top = try? RootedDirectory(directory: path).status(of: [])
    return top.map(FileStamp.init) == directories[0].copy
  }

  func isCopy(of current: TreeName, _ local: LocalPaths) -> Bool {
    tree == current && patterns == local.patterns && exists
  }

  /// Catches up with the current tree, or turns the copy into one of `base`. See `TreeLinker`.
  /// - Throws: `.changed` if someone has changed a directory of the copy.
  func update(
    from current: String, _ local: LocalPaths, requiresKept: Bool, shipped: ShippedFiles,
    base: (tree: KeptTree, copies: Bool)?
  ) throws(FileError) -> TreeLinker {
    let copy = try RootedDirectory(directory: path)
    let original = try RootedDirectory(directory: current)
    var differing: [[UInt8]] = []
    for directory in directories {
      guard FileStamp(try copy.directStatus(of: directory.path)) == directory.copy else {
        throw copy.changed(directory.path)
      }
      if base == nil, let stamp = directory.original,
        (try? original.directStatus(of: directory.path)).map(FileStamp.init) == stamp
      {
        continue
      }
      differing.append(directory.path)
    }
    return try TreeLinker(
      updating: path, in: differing, from: current, local, requiresKept: requiresKept, shipped: shipped,
      base: base)
  }

  /// See `Directory.original`.
  private static func stamp(ofDirectory path: [UInt8], in tree: RootedDirectory) -> FileStamp? {
    guard !PythonCache.contains(path), let status = try? tree.status(of: path), isBeyondTick(status.st_ctim)
    else { return nil }
    return FileStamp(status)
  }

  /// Whether the next change gets a later time. The kernel's clock for files ticks at least every 10 ms, and a file system
  /// that stores no fractions needs whole seconds.
  private static func isBeyondTick(_ time: timespec) -> Bool {
    var now = timespec()
    clock_gettime(CLOCK_REALTIME, &now)
    let age = Duration.seconds(now.tv_sec - time.tv_sec) + .nanoseconds(now.tv_nsec - time.tv_nsec)
    return age > (time.tv_nsec == 0 ? .seconds(2) : .milliseconds(20))
  }
}
