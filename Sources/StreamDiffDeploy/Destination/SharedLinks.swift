import Glibc
import StreamDiffCore

/// Keeps the links from a tree to `DEST/shared`. Only `moveData` touches data. Calls block.
///
/// A shared path is a link even if the version has entries there. It stays shared without the flag, until somebody
/// removes its link from the current tree. A missing path is created as a directory if it ends in `/` or its name has
/// no dot.
package struct SharedLinks {
  let deployment: Deployment
  let shared: [LocalPaths.Shared]

  /// The paths that earlier pulls have shared, unless a current tree has lost them. If a pull without the flag dropped their links,
  /// the application would start again with no data.
  package static func remembered(at path: String) -> [String] {
    guard let root = try? RootedDirectory(opening: TreeLocation(directory: path)) else { return [] }
    let texts: [String] = records(in: root).map { PathText.string($0.text) }
    guard !texts.isEmpty,
      let tree = try? RootedDirectory(opening: TreeLocation(directory: Deployment.currentPath(in: path)))
    else { return texts }
    return texts.filter { (try? tree.status(of: LocalPaths.Shared($0).path)) != nil }
  }

  /// Each record is a symbolic link that holds the text of one flag.
  private static func records(in root: RootedDirectory) -> [(path: [UInt8], text: [UInt8])] {
    let directory: [UInt8] = Array(Deployment.sharingSign.utf8)
    return ((try? root.names(in: directory)) ?? []).compactMap { name in
      (try? FileReader(root).target(of: directory + name)).map { (directory + name, $0) }
    }
  }

  /// A deploy file's path counts once the current tree links to it, so that a version which fails leaves no trace.
  func remember() throws(FileError) {
    let (root, directory): (RootedDirectory, [UInt8]) = (deployment.root, Array(Deployment.sharingSign.utf8))
    let live = deployment.current.flatMap { try? deployment.open($0) }
    let lasting = shared.filter { entry in
      !entry.isOfVersion || live.map { Self.isLinked(entry, in: $0) } == true
    }
    let texts: [[UInt8]] = lasting.map { $0.path + ($0.isDirectory ? [UInt8(ascii: "/")] : []) }
    if !shared.isEmpty { try root.makeDirectories([directory], mode: 0o700) }
    for text in texts {
      let place: String = Deployment.sharingSign + "\(SHA256.digest(text))"
      guard withCString(text, { symlinkat($0, root.root.descriptor, place) }) == 0 || errno == EEXIST else {
        throw .system("symlink", path: root.display(Array(place.utf8)))
      }
    }
    for record in Self.records(in: root) where !texts.contains(record.text) {
      _ = withCString(record.path) { unlinkat(root.root.descriptor, $0, 0) }
    }
  }

  /// Refuses a current tree that has data of its own in the place of a link, or the journal of a database that was there.
  static func check(_ shared: [LocalPaths.Shared], in path: String) throws(FileError) {
    let current: String = Deployment.basePath(in: path)
    guard !shared.isEmpty, PathText.exists(current) else { return }
    let tree = try RootedDirectory(opening: TreeLocation(directory: current))
    for entry in shared where !isLinked(entry, in: tree) {
      let place: String = "\(PathText.display(path))/\(Deployment.shared)\(printable(entry.path))"
      if let status = try? tree.status(of: entry.path),
        status.st_mode & S_IFMT != S_IFDIR || (try? tree.names(in: entry.path))?.isEmpty != true
      {
        let remedy =
          hasData(at: entry, in: path)
          ? "and merge it or move it elsewhere. Do not overwrite the data that \(place) already has"
          : "move it there with any journal or WAL, and pull again"
        throw FileError(
          .refused, path: tree.display(entry.path),
          "is not a link to \(place), and a pull moves no data that may be in use: "
            + "stop the application, \(remedy)")
      }
      for suffix in FilesInUse.journals {
        guard let status = try? tree.status(of: entry.path + suffix.utf8), status.st_mode & S_IFMT == S_IFREG,
          status.st_size > 0
        else { continue }
        throw FileError(
          .refused, path: tree.display(entry.path + suffix.utf8),
          "may hold transactions that \(place) lacks: move it there too, unless the database has been used since"
        )
      }
    }
  }

  /// Refuses a shared directory that is gone although the current tree links to it. A new one would be empty.
  static func checkPresence(of entry: LocalPaths.Shared, in path: String) throws(FileError) {
    let place = "\(path)/\(Deployment.shared)\(PathText.string(entry.path))"
    guard entry.isDirectory, !PathText.exists(place),
      let tree = try? RootedDirectory(opening: TreeLocation(directory: Deployment.basePath(in: path))),
      isLinked(entry, in: tree)
    else { return }
    throw FileError(
      .refused, path: PathText.display(place), "is missing: mount its volume, or create the directory")
  }

  /// Describes a path of `--shared` that has no data, while its likely correction names something that no flag covers.
  static func mistake(in local: LocalPaths, at path: String) -> String? {
    let current = Deployment.currentPath(in: path)
    guard !local.shared.isEmpty, let tree = try? RootedDirectory(opening: TreeLocation(directory: current))
    else { return nil }
    let spellings = [current, "\(path)/\(Deployment.shared.dropLast())", path].flatMap(PatternCheck.spellings)
    func isUnprotected(_ text: String) -> Bool {
      guard let meant = try? LocalPaths.Shared(text).path, let status = try? tree.status(of: meant) else {
        return false
      }
      return !local.contains(status.st_mode & S_IFMT == S_IFDIR ? meant + [UInt8(ascii: "/")] : meant)
    }
    for entry in local.shared where !entry.isOfVersion {
      let corrections = PatternReview.corrections(ofPath: PathText.string(entry.path), treePaths: spellings)
      guard let correction = corrections.first(where: { $0.paths.contains(where: isUnprotected) }),
        !isMeant(entry, in: tree, at: path)
      else { continue }
      let flags = correction.paths.map { "--shared '\(printable($0.utf8))'" }.joined(separator: " ")
      return "--shared '\(printable(entry.path))' names nothing in \(PathText.display(current)): "
        + "\(correction.reason). Write \(flags)"
    }
    return nil
  }

  /// Whether the path has data, or its first directory holds more than the way to its link.
  private static func isMeant(_ entry: LocalPaths.Shared, in tree: RootedDirectory, at path: String) -> Bool {
    if hasData(at: entry, in: path) { return true }
    if !isLinked(entry, in: tree), (try? tree.status(of: entry.path)) != nil { return true }
    guard let top = entry.parents.first, let entries = try? tree.entries(in: top) else { return false }
    return entries.contains { other in
      let isLink = (try? FileReader(tree).target(of: other.path)) == LocalPaths.Shared.target(of: other.path)
      return !isLink && !entry.path.starts(with: other.path)
    }
  }

  static func hasData(at entry: LocalPaths.Shared, in path: String) -> Bool {
    let place = TreeLocation(directory: "\(path)/\(Deployment.shared)")
    guard let shared = try? RootedDirectory(opening: place), let status = try? shared.status(of: entry.path)
    else { return false }
    guard status.st_mode & S_IFMT == S_IFDIR else { return status.st_size > 0 }
    return (try? shared.names(in: entry.path))?.isEmpty != true
  }

  /// Creates the directories of `DEST/shared` into which the operator may have to move data.
  func prepare() throws(FileError) {
    for entry in shared { try deployment.root.makeDirectories(Self.directories(above: entry), mode: 0o755) }
  }

  /// Adds the missing links to a tree that has passed `check`, and the missing directories to `DEST/shared`.
  func link(_ tree: String, warn: (String) -> Void) throws(FileError) {
    try remember()
    guard !shared.isEmpty else { return }
    let directory = try RootedDirectory(opening: TreeLocation(directory: tree))
    try prepare()
    for entry in shared {
      let (place, isLinked): ([UInt8], Bool) = (
        Deployment.shared.utf8 + entry.path, Self.isLinked(entry, in: directory)
      )
      if entry.isDirectory, (try? deployment.root.status(of: place)) == nil {
        if isLinked {
          warn("\(deployment.root.display(place)) was missing, and is now empty: is its volume mounted?")
        }
        try deployment.root.makeDirectories([place], mode: 0o755)
      }
      if isLinked { continue }
      try directory.makeDirectories(entry.parents, mode: 0o755)
      let (parent, name) = try directory.parent(of: entry.path)
      let result: Int32 = withCString(name) { name in
        unlinkat(parent.descriptor, name, AT_REMOVEDIR)
        return withCString(entry.target) { symlinkat($0, parent.descriptor, name) }
      }
      guard result == 0 else { throw .system("symlink", path: directory.display(entry.path)) }
    }
  }

  /// Whether a tree has entries of its own in the place of a link, because it was built before that path was shared.
  static func areBlocked(_ shared: [LocalPaths.Shared], in tree: String) -> Bool {
    guard let root = try? RootedDirectory(opening: TreeLocation(directory: tree)) else { return false }
    return shared.contains { root.stamp(of: $0.path) != nil && !isLinked($0, in: root) }
  }

  static func isLinked(_ entry: LocalPaths.Shared, in tree: RootedDirectory) -> Bool {
    (try? FileReader(tree).target(of: entry.path)) == entry.target
  }

  private static func directories(above entry: LocalPaths.Shared) -> [[UInt8]] {
    ([[]] + entry.parents).map { Array(Deployment.shared.utf8) + $0 }
  }
}
