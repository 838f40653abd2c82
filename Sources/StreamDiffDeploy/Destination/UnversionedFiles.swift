import Glibc

/// `DEST/set-aside/unversioned`, which holds what remains of each tree after a pull has removed all but its `Leftovers`.
/// Calls block.
///
/// Such a tree is first renamed to `trees/.sorting-NAME`, then emptied of the other files, and then renamed again. That needs no
/// disk space, and keeps the files of a program that still runs there.
///
/// The files lose their set-id bits there. A mount inside the tree moves along.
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

  private func names(in directory: String) -> [[UInt8]] { (try? root.names(in: Array(directory.utf8))) ?? [] }
  private func exists(_ path: [UInt8]) -> Bool { (try? root.status(of: path)) != nil }
}
