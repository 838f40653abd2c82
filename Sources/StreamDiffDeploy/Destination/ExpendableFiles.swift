import Glibc
import StreamDiffCore

/// Recognizes the entries that stay in their tree at a switch, and are deleted with it. Calls block.
///
/// A cache is a directory with a `CACHEDIR.TAG`, or one named `cache` or `.cache` that lies in the top two levels or belongs
/// to the version. A deeper one is often code, such as a plugin's `vendor/psr/cache`. A database is never part of a cache.
struct ExpendableFiles: Sendable {
  static let cacheNames: [[UInt8]] = ["cache/", ".cache/"].map { Array($0.utf8) }
  /// The start of a valid `CACHEDIR.TAG`.
  private static let signature: [UInt8] = Array("Signature: 8a477f597d28d172789f06886806bc55".utf8)
  /// A larger file with that extension is a document.
  private static let largestPIDFile: off_t = 32

  private let local: LocalPaths
  private let caches: Set<[UInt8]>
  private let databases: Set<[UInt8]>
  private let levelDBs: Set<[UInt8]>

  /// Finds the caches and their databases at once, because a removal may take a tag or a journal first.
  /// - Parameters:
  ///   - added: the entries to judge that the version lacks.
  ///   - shipped: the directories of the version.
  init(among added: [[UInt8]], in tree: RootedDirectory, shipped: Set<[UInt8]>, _ local: LocalPaths) {
    self.local = local
    let directories = Set(added.map { DirectoryKey.isDirectory($0) ? $0 : BytePath($0).parent })
    let caches = directories.filter { Self.isCache($0, in: tree, shipped: shipped, local) }
    let cached = added.filter { caches.contains(BytePath($0).parent) || local.isDeclaredCache($0) }
    let locks = cached.isEmpty ? [:] : FileLock.all()
    self.caches = caches
    levelDBs = Set(cached.map { BytePath($0).parent }).filter { FilesInUse.isLevelDB($0, in: tree) }
    // A pattern may match a journal, and not its database.
    let files = Set(cached.map { FileNaming.database(ofJournal: $0) ?? $0 })
    databases = files.filter { FilesInUse.holdsDatabase($0, in: tree, locks) }
  }

  static func isCache(
    _ directory: [UInt8], in tree: RootedDirectory, shipped: Set<[UInt8]>, _ local: LocalPaths
  ) -> Bool {
    guard !directory.isEmpty else { return false }
    let isInCache = (BytePath(directory).parents + [directory]).enumerated().contains { depth, each in
      let name = Array(each.dropFirst(BytePath(each).parent.count))
      return cacheNames.contains(name) && (depth < 2 || shipped.contains(each))
        || hasTag(each, in: tree)
    }
    return (isInCache || local.isDeclaredCache(directory)) && !FilesInUse.isLevelDB(directory, in: tree)
  }

  private static func hasTag(_ directory: [UInt8], in tree: RootedDirectory) -> Bool {
    let path: [UInt8] = directory + "CACHEDIR.TAG".utf8
    guard let status = try? tree.status(of: path), status.st_mode & S_IFMT == S_IFREG,
      let file = try? tree.file(path)
    else { return false }
    var start = [UInt8](repeating: 0, count: signature.count)
    _ = try? start.withUnsafeMutableBytes { try file.read(into: $0, at: 0, path: "") }
    return start == signature
  }

  /// - Parameter isAdded: whether the version lacks the path.
  func contains(_ path: [UInt8], _ status: stat, isAdded: Bool, in tree: RootedDirectory) -> Bool {
    if PythonCache.contains(path) || isAdded && local.discards(path) { return true }
    let directory = status.isDirectory ? path : BytePath(path).parent
    let isDeclared = !status.isDirectory && local.isDeclaredCache(path) && !levelDBs.contains(directory)
    let isCached = isAdded && (caches.contains(directory) || isDeclared)
    switch status.st_mode & S_IFMT {
    case S_IFREG:
      if TemporaryName.matches(BytePath(path).name) { return true }
      if isAdded, status.st_size <= Self.largestPIDFile, path.reversed().starts(with: ".pid".utf8.reversed())
      {
        return true
      }
      return isCached && !databases.contains(FileNaming.database(ofJournal: path) ?? path)
    case S_IFLNK:
      return isCached || ForwardingLink.exists(at: path, in: tree)
        || (try? FileReader(tree).target(of: path)) == LocalPaths.Shared.target(of: path)
    case S_IFDIR: return isCached && (try? tree.names(in: path)) != nil
    // Sockets, pipes and devices hold no data.
    default: return true
    }
  }
}
