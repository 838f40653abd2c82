import Glibc
import StreamDiffCore
import Synchronization

/// Tells the entries that a version has shipped from those that programs have added since, so that a release neither links nor
/// reads the latter. Calls block.
///
/// In a tree without a seal, every entry counts as shipped. The pull then compares it like any other.
///
/// Added files alone cause no new tree, except with `pull --checksum`. A shipped file of over 1 MiB whose size has
/// changed is fetched again without being read. So is one that has gained a set-id bit, unless the pull restores such
/// bits.
final class ShippedFiles: Sendable {
  private struct Listing: Sendable {
    let entries: [[UInt8]: SealedEntry]
    /// The bytecode that Python has not rewritten, and the directories above it.
    let intactBytecode: Set<[UInt8]>

    /// A seal of the first format lists no directories.
    func lacks(_ path: [UInt8]) -> Bool {
      entries[path] == nil && (!DirectoryKey.isDirectory(path) || entries[[]] != nil)
    }
  }

  private let name: TreeName
  private let deployment: String
  private let local: LocalPaths
  /// Read at the first use, because a release from a `SpareTree` may need none.
  private let loaded: Mutex<Listing??> = Mutex(.none)

  init(of name: TreeName, at deployment: String, _ local: LocalPaths) {
    self.name = name
    self.deployment = deployment
    self.local = local
  }

  /// Whether the next tree must not get an entry of this one.
  func staysBehind(_ path: [UInt8], in tree: RootedDirectory) -> Bool {
    local.isDisposable(path) && local.contains(path) || isGenerated(path) || isAdded(path, in: tree)
  }

  /// Whether a program has added this entry, and the next tree is not built with it.
  func isAdded(_ path: [UInt8], in tree: RootedDirectory) -> Bool {
    if local.isShared(path) {
      return !local.shared.contains { $0.path == path && SharedLinks.isLinked($0, in: tree) }
    }
    guard lacks(path), !local.contains(path) else { return false }
    if DirectoryKey.isDirectory(path) { return !local.leadsToLocalPath(path, in: tree) }
    if local.discards(path) { return true }
    // A socket or a pipe holds no data, and keeps working under a second name.
    let type = (try? tree.status(of: path)).map { $0.st_mode & S_IFMT }
    return type != S_IFSOCK && type != S_IFIFO
  }

  /// Whether the seal shows that the version has no such entry.
  func lacks(_ path: [UInt8]) -> Bool { listing?.lacks(path) == true }

  /// Lets a scan of this tree see only what the version may have.
  /// - Parameter allowsSetID: whether the pull restores set-id bits, and so removes those that its version lacks.
  func screen(allowsSetID: Bool) -> ScanCache.Screen {
    { [self] path, status in
      !lacks(path) && !isRewritten(path, status) && (allowsSetID || !Self.hasSetID(status))
    }
  }

  /// Removes from the next tree, when its scan finds them, the files that are better fetched again than read or kept.
  func screen(ofNextTree next: String, allowsSetID: Bool) -> ScanCache.Screen {
    { [self] path, status in
      let isUnfit = !allowsSetID && Self.hasSetID(status) || isRewritten(path, status) && isOwn(path, status)
      return !isUnfit || !Self.remove(path, from: next)
    }
  }

  /// Whether Python has added or rewritten this entry. A user's `--exclude` comes first.
  private func isGenerated(_ path: [UInt8]) -> Bool {
    PythonCache.contains(path) && listing?.intactBytecode.contains(path) == false && !local.isKept(path)
  }

  private func isRewritten(_ path: [UInt8], _ status: stat) -> Bool {
    guard status.st_mode & S_IFMT == S_IFREG, status.st_size > SealedEntry.largestEdit else { return false }
    return listing?.entries[path]?.isRewritten(toBytes: UInt64(status.st_size)) == true
  }

  /// Whether this tree has that very file.
  private func isOwn(_ path: [UInt8], _ status: stat) -> Bool {
    (try? open()?.status(of: path))?.st_ino == status.st_ino
  }

  static func hasSetID(_ status: stat) -> Bool {
    status.st_mode & S_IFMT == S_IFREG && status.st_mode & (S_ISUID | S_ISGID) != 0
  }

  private static func remove(_ path: [UInt8], from tree: String) -> Bool {
    guard let root = try? RootedDirectory(opening: TreeLocation(directory: tree)),
      let (parent, name) = try? root.parent(of: path), let mode = try? parent.status(path: tree).st_mode
    else { return false }
    let isReadOnly = mode & S_IWUSR == 0
    if isReadOnly { fchmod(parent.descriptor, mode | S_IWUSR) }
    defer { if isReadOnly { fchmod(parent.descriptor, mode) } }
    return withCString(name) { unlinkat(parent.descriptor, $0, 0) } == 0
  }

  private var listing: Listing? {
    loaded.withLock { loaded in
      if case .some(let known) = loaded { return known }
      let read = readListing()
      loaded = .some(read)
      return read
    }
  }

  private func readListing() -> Listing? {
    guard let seal = TreeSeal(of: name, at: deployment), let tree = open() else { return nil }
    let entries = seal.entries(in: tree).entries
    let bytecode = entries.filter { entry in
      entry.isBytecode && (try? tree.status(of: entry.path)).map { entry.state(given: $0) } == .intact
    }
    return Listing(
      entries: Dictionary(entries.lazy.map { ($0.path, $0) }) { first, _ in first },
      intactBytecode: Set(bytecode.flatMap { [$0.path] + BytePath($0.path).parents }))
  }

  private func open() -> RootedDirectory? {
    try? RootedDirectory(
      opening: TreeLocation(directory: Deployment.path(of: name.description, in: deployment)))
  }
}
