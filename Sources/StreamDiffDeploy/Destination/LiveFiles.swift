import Glibc
import StreamDiffCore

/// Sorts the `Leftovers` of a tree by what a switch can do with them.
struct LiveFiles: Sendable {
  let tree: TreeName
  /// Without a seal, nothing tells the application's files from a secret that the next version drops. An archive is an exact
  /// copy. No switch carries files out of such trees.
  let canCarry: Bool
  /// The files and top-most directories that a switch can carry.
  private(set) var added: [[UInt8]] = []
  /// The added files of `databases`. Each database precedes its journals.
  private(set) var databaseFiles: [[UInt8]] = []
  /// The SQLite databases with data that lie among the version's files, and the version's directories that hold a LevelDB.
  private(set) var databases: Set<[UInt8]> = []
  /// The added entries that this user may not move, and mounts.
  private(set) var unmovable: [[UInt8]] = []
  /// The version's files that a program has edited, set-id files, and what no switch can carry out of an archive.
  private(set) var staying: [[UInt8]] = []

  /// Reads at most the header of a file. Blocks.
  init(_ leftovers: Leftovers, of name: TreeName, _ seal: TreeSeal?, _ local: LocalPaths) {
    tree = name
    canCarry = seal?.allowsCarrying ?? false
    guard !leftovers.files.isEmpty, let root = leftovers.open() else { return }
    let mounts = root.mountPoints()
    let locks = FileLock.all()
    let levelDBs = Set(leftovers.files.map { BytePath($0).parent }).filter {
      FilesInUse.isLevelDB($0, in: root)
    }
    for path in leftovers.files {
      let status = try? root.status(of: path)
      let database = FileNaming.database(ofJournal: path) ?? path
      // The journal of a database that has moved belongs to a transaction of the old process.
      guard status != nil || root.hidesStatus(of: path), !local.contains(database),
        database == path || !ForwardingLink.exists(at: database, in: root)
      else { continue }
      let hasSetID = status.map(ShippedFiles.hasSetID) ?? false
      let isCarried = canCarry && !hasSetID && leftovers.isAdded(path) && !local.contains(path)
      if FilesInUse.holdsDatabase(database, in: root, locks) {
        if status?.st_size != 0, WriteAheadFile(path)?.isIndex != true { databases.insert(database) }
        if isCarried, leftovers.isAdded(database) { databaseFiles.append(path) }
      } else if !isCarried {
        if seal != nil, !local.contains(path) { staying.append(path) }
      } else if levelDBs.contains(BytePath(path).parent) {
        databases.insert(BytePath(path).parent.isEmpty ? Array("CURRENT".utf8) : BytePath(path).parent)
        databaseFiles.append(path)
      } else if let status, Self.isMovable(path, status, in: root, mounts: mounts) {
        added.append(path)
      } else {
        unmovable.append(path)
      }
    }
  }

  func hold(_ lifts: HoldLifts) -> FileHold? {
    FileHold(.database, Array(databases), lifts) ?? FileHold(.unmovable, unmovable, lifts)
  }

  /// A hard link needs rights to the file. A move needs rights to the parent, and to a directory itself.
  private static func isMovable(
    _ path: [UInt8], _ status: stat, in root: RootedDirectory, mounts: Set<[UInt8]>
  )
    -> Bool
  {
    let line = mounts.isEmpty ? [] : BytePath(path).parents + [BytePath(path).withoutSlash + "/".utf8]
    guard !line.contains(where: mounts.contains), let (parent, name) = try? root.parent(of: path) else {
      return false
    }
    func allows(_ mode: Int32, _ name: ArraySlice<UInt8>) -> Bool {
      withCString(name) { faccessat(parent.descriptor, $0, mode, AT_EACCESS) } == 0
    }
    let itself: ArraySlice<UInt8> = [UInt8(ascii: ".")]
    if status.isDirectory { return allows(W_OK, name) && allows(W_OK, itself) }
    return status.st_uid == geteuid() || allows(W_OK, itself) || allows(R_OK | W_OK, name)
  }
}
