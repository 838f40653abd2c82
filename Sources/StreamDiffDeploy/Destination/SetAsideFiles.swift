import Glibc
import StreamDiffCore

/// The application's files in DEST that take space from releases, as a `SetAsideBudget` judges them. Calls block.
struct SetAsideFiles: Sendable {
  private(set) var files: [ApplicationFile] = []
  /// The path of each file in DEST.
  private var places: [[UInt8]] = []

  /// Lists only what may be deleted unasked.
  init(expendableIn root: RootedDirectory, _ local: LocalPaths) {
    for folder in UnversionedFiles(root: root).folders {
      add(Self.list(folder, in: root).filter { Self.isExpendable($0, local) }, of: folder, in: root, local)
    }
    findDatabases(in: root)
  }

  /// Also lists the excluded files that are set aside, and what programs have added to the trees. None of those is expendable.
  init(allIn deployment: Deployment, _ local: LocalPaths) {
    let root = deployment.root
    for folder in UnversionedFiles(root: root).folders {
      add(Self.list(folder, in: root), of: folder, in: root, local)
    }
    for folder in SetAside(root: root).folders { add(Self.list(folder, in: root), of: folder, in: root, nil) }
    for tree in (try? deployment.deployedTrees()) ?? [] {
      guard let seal = TreeSeal(of: tree, at: deployment.path) else { continue }
      let leftovers = Leftovers(in: deployment.path(of: tree), seal, local, beside: [])
      let added = leftovers.files.filter { leftovers.isAdded($0) && !local.contains($0) }
      // A log may hold the commits of a shipped database.
      let unrelated = added.filter { FileNaming.database(ofJournal: $0).map(leftovers.isAdded) != false }
      add(unrelated, of: Array("\(Deployment.place(of: tree))/".utf8), in: root, nil)
    }
    findDatabases(in: root)
  }

  /// Lists quickly, and changes nothing. It also counts the files below mounts, and makes no system call for unwanted ones.
  /// - Parameter isWanted: takes whether a file is expendable.
  static func estimate(in root: RootedDirectory, _ local: LocalPaths, where isWanted: (Bool) -> Bool)
    -> [ApplicationFile]
  {
    var files: [ApplicationFile] = []
    let unversioned = UnversionedFiles(root: root).folders
    for folder in unversioned + SetAside(root: root).folders {
      let place = TreeLocation(directory: "\(root.name)/\(PathText.string(folder))")
      let hasExpendable = unversioned.contains(folder)
      let isSpare = { (path: [UInt8]) in hasExpendable && isExpendable(path, local) }
      let remains = try? RootedDirectory(opening: place)
      remains?.forEachFile(skipping: Exclusions.none.contains, where: { isWanted(isSpare($0)) }) {
        path, status in
        var file = ApplicationFile(path, bytes: status.ownBytes)
        file.isExpendable = isSpare(path)
        if isWanted(file.isExpendable) { files.append(file) }
      }
    }
    return files
  }

  private static func isExpendable(_ path: [UInt8], _ local: LocalPaths) -> Bool {
    local.isDisposable(path) || FileNaming.isLog(path)
  }

  /// Opens each file.
  private mutating func findDatabases(in root: RootedDirectory) {
    let locks = FileLock.all()
    for index in files.indices {
      let path = files[index].path
      let isDatabase = FilesInUse.isDatabase(places[index], in: root, locks: locks)
      files[index].database = FileNaming.database(ofJournal: path) ?? (isDatabase ? path : nil)
    }
  }

  /// - Parameter didDelete: takes each file, and its path in DEST.
  /// - Throws: the first failure, after it has deleted all others.
  func delete(_ indexes: [Int], in root: RootedDirectory, didDelete: (ApplicationFile, [UInt8]) -> Void)
    throws(FileError)
  {
    guard !indexes.isEmpty else { return }
    var failure: FileError?
    for index in indexes {
      do {
        try root.removeTree(places[index])
        didDelete(files[index], places[index])
      } catch {
        failure = failure ?? error
      }
    }
    // Each call fails unless the directory is now empty. A child comes before its parent.
    let folders = UnversionedFiles(root: root).folders + SetAside(root: root).folders
    let parents = Set(indexes.flatMap { BytePath(places[$0]).parents })
    for directory in parents.sorted(by: { $0.count > $1.count })
    where folders.contains(where: { directory.starts(with: $0) }) {
      guard let (parent, name) = try? root.parent(of: directory) else { continue }
      _ = withCString(name) { unlinkat(parent.descriptor, $0, AT_REMOVEDIR) }
    }
    root.forget()
    if let failure { throw failure }
  }

  /// - Parameter local: `nil` if no file is expendable.
  private mutating func add(
    _ paths: [[UInt8]], of folder: [UInt8], in root: RootedDirectory, _ local: LocalPaths?
  ) {
    let device = (try? root.status(of: folder))?.st_dev
    for path in paths {
      guard let status = try? root.status(of: folder + path), status.st_mode & S_IFMT != S_IFDIR,
        status.st_dev == device
          || status.st_mode & S_IFMT == S_IFREG && !Self.isBelowMount(path, folder, root)
      else { continue }
      var file = ApplicationFile(path, bytes: status.ownBytes, modified: status.st_mtim.tv_sec)
      file.isExpendable = local.map { Self.isExpendable(path, $0) } ?? false
      files.append(file)
      places.append(folder + path)
    }
  }

  /// Only directories tell, because a file of overlayfs may report the device of its layer.
  private static func isBelowMount(_ path: [UInt8], _ folder: [UInt8], _ root: RootedDirectory) -> Bool {
    let devices = [folder, folder + BytePath(path).parent].map { try? root.status(of: $0).st_dev }
    return devices[0] != devices[1]
  }

  /// Enters no mount. A bind mount may have the folder's own device.
  private static func list(_ folder: [UInt8], in root: RootedDirectory) -> [[UInt8]] {
    // `names` follows no link in the folder's place.
    guard let destination = PathText.resolved(root.name), (try? root.names(in: folder)) != nil else {
      return []
    }
    let top = PathText.bytes(destination == "/" ? "/" : destination + "/") + folder
    guard let tree = try? RootedDirectory(opening: TreeLocation(directory: PathText.string(top))),
      let mounts = try? MountTable().mounts(around: top, excluding: .none)
    else { return [] }
    let points = Set(mounts.map(\.point))
    guard !points.contains(top) else { return [] }
    var paths: [[UInt8]] = []
    tree.forEachFile(skipping: { points.contains(top + $0) }) { path, _ in paths.append(path) }
    return paths
  }
}

extension stat {
  /// The allocated bytes, divided among the file's names.
  fileprivate var ownBytes: Int { Int(st_blocks) * 512 / max(Int(st_nlink), 1) }
}

extension SetAsideBudget {
  /// - Returns: `nil` if the file system does not tell its size.
  init?(of root: RootedDirectory) {
    var volume = statvfs()
    guard fstatvfs(root.root.descriptor, &volume) == 0, volume.f_blocks > 0 else { return nil }
    let unlimited = Int.max / 8
    func amount(_ count: some BinaryInteger, times unit: UInt = 1) -> Int {
      Int(min(UInt128(count) * UInt128(unit), UInt128(unlimited)))
    }
    let freeBlocks = geteuid() == 0 ? volume.f_bfree : volume.f_bavail
    var disk = DiskAmount(
      bytes: amount(volume.f_blocks, times: volume.f_frsize), inodes: amount(volume.f_files))
    var free = DiskAmount(bytes: amount(freeBlocks, times: volume.f_frsize), inodes: amount(volume.f_favail))
    // btrfs has no fixed number of inodes.
    if disk.inodes == 0 {
      disk.inodes = unlimited
      free.inodes = unlimited
    }
    self.init(disk: disk, free: free)
  }
}
