import Glibc
import StreamDiffCore

/// `DEST/set-aside/unversioned`, which holds what remains of each tree after `deploy` has removed all but its `Leftovers`.
/// Calls block.
///
/// Such a tree is first renamed to `trees/.sorting-NAME`, then emptied of the other files, and then renamed again. That needs no
/// disk space, and keeps the files of a program that still runs there.
struct UnversionedFiles {
  static let directory: String = "\(SetAside.directory)unversioned/"
  private static let sortingPrefix: String = ".sorting-"

  /// DEST.
  let root: RootedDirectory

  static func sortingPlace(of tree: TreeName) -> String { "\(Deployment.trees)\(sortingPrefix)\(tree)" }

  /// The trees that wait for their second rename, oldest first.
  var unsortedTrees: [TreeName] {
    let names = names(in: Deployment.trees).filter { $0.starts(with: Self.sortingPrefix.utf8) }
    return names.compactMap { TreeName($0.dropFirst(Self.sortingPrefix.utf8.count)) }.sorted {
      $0.serial < $1.serial
    }
  }

  /// The directory of each tree, with a final "/", oldest first. A full disk may have kept some from their second rename.
  var folders: [[UInt8]] {
    let names = names(in: Self.directory).sorted { $0.lexicographicallyPrecedes($1) }
    let adopted: [[UInt8]] = names.map { Array(Self.directory.utf8) + $0 + [UInt8(ascii: "/")] }
    return adopted + unsortedTrees.map { Array("\(Self.sortingPlace(of: $0))/".utf8) }
  }

  /// Moves what remains of a tree here.
  /// - Returns: its new place; `nil` if nothing remains.
  func adopt(_ tree: TreeName) throws(FileError) -> String? {
    let old = Self.sortingPlace(of: tree)
    guard exists(Array(old.utf8)) else { return nil }
    try root.makeDirectories([SetAside.directory, Self.directory].map { Array($0.utf8) }, mode: 0o700)
    // A serial number is used again if its tree was the newest.
    var place = "\(Self.directory)\(tree)"
    while exists(Array(place.utf8)) { place += "+" }
    guard renameat(root.root.descriptor, old, root.root.descriptor, place) == 0 else {
      throw .system("rename to \(place)", path: root.display(Array(old.utf8)))
    }
    return place
  }

  /// Deletes what `SetAsideBudget` chooses.
  /// - Parameter didDelete: takes each file, and its path in DEST.
  /// - Throws: the first failure, after it has deleted all others.
  func trim(needing needed: DiskAmount, didDelete: (SetAsideBudget.File, [UInt8]) -> Void) throws(FileError) {
    let folders = folders
    guard !folders.isEmpty, let budget = budget(needing: needed) else { return }
    var files: [SetAsideBudget.File] = []
    var places: [[UInt8]] = []
    for folder in folders {
      for var file in list(folder) {
        file.isRecent = folder == folders.last
        files.append(file)
        places.append(folder + file.path)
      }
    }
    // Most rounds delete nothing, and need not open each file.
    guard !budget.deletions(among: files).isEmpty else { return }
    for index in files.indices { files[index].isDatabase = FilesInUse.isDatabase(places[index], in: root) }
    var failure: FileError?
    for index in budget.deletions(among: files) {
      do {
        try root.removeTree(places[index])
        didDelete(files[index], places[index])
      } catch {
        failure = failure ?? error
      }
    }
    // The listing removes the directories that are now empty.
    for folder in folders { _ = list(folder) }
    if let failure { throw failure }
  }

  /// It walks with `removeTree`, which enters no mount, and spares every file.
  private func list(_ folder: [UInt8]) -> [SetAsideBudget.File] {
    var files: [SetAsideBudget.File] = []
    // This fails for each directory that has a file.
    try? root.removeTree(folder) { path in
      guard let status = try? root.status(of: folder + path) else { return true }
      guard status.st_mode & S_IFMT != S_IFDIR else { return false }
      let bytes = Int(status.st_blocks) * 512 / max(Int(status.st_nlink), 1)
      files.append(.init(path, bytes: bytes, modified: status.st_mtim.tv_sec))
      return true
    }
    return files
  }

  /// - Returns: `nil` if the file system does not tell its size.
  private func budget(needing needed: DiskAmount) -> SetAsideBudget? {
    var volume = statvfs()
    guard fstatvfs(root.root.descriptor, &volume) == 0, volume.f_blocks > 0 else { return nil }
    let unlimited = Int.max / 2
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
    return SetAsideBudget(disk: disk, free: free, needed: needed)
  }

  private func names(in directory: String) -> [[UInt8]] { (try? root.names(in: Array(directory.utf8))) ?? [] }
  private func exists(_ path: [UInt8]) -> Bool { (try? root.status(of: path)) != nil }
}
