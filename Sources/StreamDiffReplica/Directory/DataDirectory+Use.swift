import StreamDiffCore
package import StreamDiffStorage

/// Tells a directory that is new on purpose from one whose volume is missing.
extension DataDirectory {
  package enum Use: Sendable {
    /// It has a log, a state or foreign files. Opening it decides.
    case used
    /// It has the lock file, which `init` or an interrupted first start has left.
    case reserved
    /// A replica has waited here to be added to a group.
    case waiting
    /// It is empty, or does not exist.
    case missing
  }

  package static let lockName: String = "LOCK"

  /// What a start writes before the log exists.
  private static var startFiles: [String] {
    ([lockName, "format", "members"] + formatCompanions + [identityName]).flatMap { [$0, $0 + ".new"] }
  }

  /// - Parameter names: the entries of a directory.
  package static func use(ofDirectoryWith names: [String]) -> Use {
    let hasData: Bool = names.contains("wal") || !states(among: names).isEmpty
    let isForeign: Bool = !names.contains("format") && !otherFiles(among: names).isEmpty
    if hasData || isForeign { return .used }
    if names.contains(identityName) { return .waiting }
    return names.contains(lockName) ? .reserved : .missing
  }

  package static func use(of path: String) throws(StorageError) -> Use {
    use(ofDirectoryWith: try PosixFileSystem().names(in: path))
  }

  /// The files to remove from a directory without data to make it new again. In this order, it never looks `.reserved`.
  /// - Throws: `.foreign` if it holds anything else, or `.locked`.
  package static func leftovers(in path: String) throws(StorageError) -> [String] {
    let names: [String] = try PosixFileSystem().names(in: path)
    if let other = otherFiles(among: names).min() {
      throw StorageError(.foreign, path: path, "holds \(printable(other.utf8)): move its content away")
    }
    _ = try PosixFileSystem().lockExisting("\(path)/\(lockName)")
    return startFiles.filter(names.contains).map { "\(path)/\($0)" }
  }

  private static func otherFiles(among names: [String]) -> Set<String> {
    Set(names).subtracting(startFiles + [tunablesName])
  }

  /// Keeps other users out. A subdirectory needs its own mode if it is a link, or if somebody else owns the top.
  static func makePrivate(_ path: String, _ fileSystem: any FileSystem) throws(StorageError) {
    let isClosed: Bool = fileSystem.makePrivate(directory: path)
    for name in try fileSystem.names(in: path) {
      let entry = "\(path)/\(name)"
      let isLink: Bool = try fileSystem.target(of: entry) != entry
      if isLink || !isClosed { _ = fileSystem.makePrivate(directory: entry) }
    }
  }
}
