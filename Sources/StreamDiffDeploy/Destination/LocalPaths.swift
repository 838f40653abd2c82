import Glibc
import StreamDiffCore

/// The paths of a deployed tree that belong to the application instead of the keyspace.
package struct LocalPaths: Sendable {
  /// A file or directory that lives in `DEST/shared`. Each tree has a link in its place.
  struct Shared: Sendable {
    /// Without a final "/".
    let path: [UInt8]
    /// Whether a pull creates it. It leaves a file to the application.
    let isDirectory: Bool
    /// Whether a deploy file shares it, and no flag.
    var isOfVersion: Bool = false

    init(_ text: String) throws(FileError) {
      do { path = try DeployFile.sharedPath(text) } catch { throw FileError(.refused, "--shared \(error)") }
      isDirectory = text.hasSuffix("/") || !BytePath(path).name.contains(UInt8(ascii: "."))
    }

    /// The directories above it, the outermost first.
    var parents: [[UInt8]] { BytePath(path).parents }

    /// What its link holds.
    var target: [UInt8] { Self.target(of: path) }

    static func target(of path: [UInt8]) -> [UInt8] {
      let depth = BytePath(path).parents.count + 2
      return Array(String(repeating: "../", count: depth).utf8) + "shared/".utf8 + path
    }
  }

  /// The patterns of everything that a pull must not compare.
  package let patterns: [String]
  let disposablePatterns: [String]
  let shared: [Shared]
  /// Each tree passes these on to the next.
  private let excluded: Exclusions
  private let disposable: Exclusions
  /// Whether a disposable pattern such as `*` matches every path. Unlike the others, it does not override `--exclude`.
  private let discardsAll: Bool
  /// The disposable patterns as relative paths.
  private let disposablePaths: [[UInt8]]
  private let all: Exclusions
  /// The `disposable` patterns of a deploy file.
  private let caches: Exclusions
  private let cachePaths: [[UInt8]]

  package init(excluded: [String], disposable: [String], shared: [String], file: DeployFile = DeployFile())
    throws
  {
    var seen: Set<[UInt8]> = []
    var added = try file.shared.map(Shared.init)
    for index in added.indices { added[index].isOfVersion = true }
    let shared: [Shared] = try (shared.map(Shared.init) + added).filter { seen.insert($0.path).inserted }
    for inner in shared {
      guard let outer = shared.first(where: { inner.parents.contains($0.path + [UInt8(ascii: "/")]) }) else {
        continue
      }
      throw FileError(
        .refused,
        "the shared path \(printable(inner.path)) lies in the shared path \(printable(outer.path)): omit one, and remove its link from the current tree"
      )
    }
    self.shared = shared
    disposablePatterns = disposable
    patterns = excluded + shared.map { Exclusions.pattern(matching: $0.path) }
    let particular = disposable.filter { !["*", "**", "/*", "/**"].contains($0) }
    discardsAll = particular.count < disposable.count
    (self.excluded, self.disposable) = (try Exclusions(excluded), try Exclusions(particular))
    disposablePaths = self.disposable.texts.map { Array($0.utf8.drop { $0 == UInt8(ascii: "/") }) }
    caches = try Exclusions(file.disposable)
    cachePaths = caches.texts.map { Array($0.utf8.drop { $0 == UInt8(ascii: "/") }) }
    all = try Exclusions(patterns)
  }

  var hasKept: Bool { !excluded.isEmpty }
  var hasDisposable: Bool { !disposable.isEmpty }

  func contains(_ path: [UInt8]) -> Bool { all.contains(path) }

  func isDisposable(_ path: [UInt8]) -> Bool { disposable.contains(path) && !isShared(path) }

  /// Whether `--disposable` gives up an entry, provided that the version lacks it.
  func discards(_ path: [UInt8]) -> Bool { isDisposable(path) || discardsAll && !contains(path) }

  /// Whether a deploy file declares an entry a cache. Unlike `--disposable`, it covers no database and no excluded file.
  func isDeclaredCache(_ path: [UInt8]) -> Bool { caches.contains(path) && !contains(path) }

  /// Whether a disposable pattern spells out a path in this directory. It does not list the directory. Blocks.
  func hasDisposablePath(in directory: [UInt8], of tree: RootedDirectory) -> Bool {
    (disposablePaths + cachePaths).contains { path in
      path.starts(with: directory)
        || (isDisposable(directory + path) || isDeclaredCache(directory + path))
          && tree.stamp(of: directory + path) != nil
    }
  }

  /// Whether a shared or excluded path lies below a directory. Blocks.
  func leadsToLocalPath(_ directory: [UInt8], in tree: RootedDirectory) -> Bool {
    if shared.contains(where: { $0.path.starts(with: directory) }) { return true }
    var waiting = hasKept ? [directory] : []
    while let next = waiting.popLast() {
      for (path, _) in (try? tree.entries(in: next)) ?? [] where !isDisposable(path) {
        if isKept(path) { return true }
        if DirectoryKey.isDirectory(path) { waiting.append(path) }
      }
    }
    return false
  }

  /// Whether the path may hold the only copy of some data.
  func isKept(_ path: [UInt8]) -> Bool { excluded.contains(path) && !isDisposable(path) && !isShared(path) }

  func isShared(_ path: [UInt8]) -> Bool {
    shared.contains {
      path.starts(with: $0.path) && (path.count == $0.path.count || path[$0.path.count] == UInt8(ascii: "/"))
    }
  }
}

extension RootedDirectory {
  /// Visits all entries but directories, and the directories that cannot be listed. It follows no link.
  /// - Parameters:
  ///   - isSkipped: leaves out an entry, or a directory with its contents.
  ///   - isWanted: selects files. The others cost no system call.
  func forEachFile<Failure: Error>(
    skipping isSkipped: ([UInt8]) -> Bool, where isWanted: ([UInt8]) -> Bool = { _ in true },
    _ visit: (_ path: [UInt8], stat) throws(Failure) -> Void
  ) throws(Failure) {
    var directories: [[UInt8]] = [[]]
    while let directory = directories.popLast() {
      guard let listed = try? entries(in: directory) else {
        if !directory.isEmpty, let status = try? status(of: directory) { try visit(directory, status) }
        continue
      }
      for (entry, _) in listed where DirectoryKey.isDirectory(entry) || isWanted(entry) {
        guard let status = try? status(of: entry) else { continue }
        // The entry may have been replaced since the listing.
        let isDirectory: Bool = status.st_mode & S_IFMT == S_IFDIR
        var path = entry
        if DirectoryKey.isDirectory(path) { path.removeLast() }
        if isDirectory { path.append(UInt8(ascii: "/")) }
        if isSkipped(path) { continue }
        if isDirectory { directories.append(path) } else { try visit(path, status) }
      }
    }
  }

  /// Creates the missing directories of a list in which parents come first, with this mode whatever the umask.
  func makeDirectories(_ directories: [[UInt8]], mode: mode_t) throws(FileError) {
    for directory in directories {
      let (parent, name) = try parent(of: directory)
      if withCString(name, { mkdirat(parent.descriptor, $0, mode) }) == 0 {
        _ = withCString(name) { fchmodat(parent.descriptor, $0, mode | Self.inherited(from: parent), 0) }
      } else if errno != EEXIST {
        throw .system("mkdir", path: display(directory))
      }
    }
  }

  private static func inherited(from parent: OpenFile) -> mode_t {
    ((try? parent.status(path: ""))?.st_mode ?? 0) & S_ISGID
  }
}
