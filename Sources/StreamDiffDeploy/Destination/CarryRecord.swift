import Glibc
import StreamDiffCore

/// Lists the files of a tree that its version lacks, but that are not the application's only copy. Calls block.
///
///     "SDCARR01" | is left u8 | entries | CRC32C of all that, u32
///     entry: kind u8 | length of the path u16 | path | inode u64 | modification time u64
///
/// The record is not synced. If it is lost, pruning sets those files aside instead of deleting them.
struct CarryRecord: Sendable {
  struct Stamp: Equatable, Sendable {
    let inode: UInt64
    let modified: UInt64
  }

  private enum Kind: UInt8 { case built, linked, moved }

  private static let magic: [UInt8] = Array("SDCARR01".utf8)

  /// The files that `--check` has written.
  var built: [[UInt8]: Stamp] = [:]
  /// The files that have got a second name in the next tree, or in `set-aside`.
  var linked: [[UInt8]: Stamp] = [:]
  /// The entries in whose place the tree has a `ForwardingLink`.
  var moved: [[UInt8]: Stamp] = [:]
  /// Whether a switch has carried the files out of this tree. Release 0.10.0 carried none.
  var isLeft: Bool = false

  init(built: [[UInt8]: Stamp] = [:]) { self.built = built }

  /// A missing or damaged record is empty.
  init(of tree: TreeName, at deployment: String) {
    guard let bytes = Self.directory(at: deployment).peek(tree.digest, limit: 1 << 30),
      var reader = LittleEndianReader(file: bytes, magic: Self.magic)
    else { return }
    isLeft = reader.u8() == 1
    while let kind = reader.u8().flatMap(Kind.init), let length = reader.u16(),
      let path = reader.take(Int(length)), let inode = reader.u64(), let modified = reader.u64()
    {
      let stamp = Stamp(inode: inode, modified: modified)
      switch kind {
      case .built: built[Array(path)] = stamp
      case .linked: linked[Array(path)] = stamp
      case .moved: moved[Array(path)] = stamp
      }
    }
  }

  /// Lists what `--check` has added to a tree.
  /// - Parameter live: the tree with which it shares most files.
  static func builtFiles(
    of tree: TreeName, beside live: TreeName?, in deployment: Deployment, _ local: LocalPaths
  ) -> [[UInt8]: Stamp] {
    guard let root = try? deployment.open(tree) else { return [:] }
    let others = [live].compactMap { $0.flatMap { try? deployment.open($0) } }
    let shipped = ShippedFiles(of: tree, at: deployment.path, local)
    let found = root.unlinkedFiles(beside: others) { local.contains($0) || PythonCache.contains($0) }
    var built: [[UInt8]: Stamp] = [:]
    for path in found where shipped.lacks(path) {
      if let status = try? root.status(of: path), !status.isDirectory { built[path] = Stamp(status) }
    }
    return built
  }

  func isBuilt(_ path: [UInt8], _ status: stat) -> Bool { built[path] == Stamp(status) }
  func isLinked(_ path: [UInt8], _ status: stat) -> Bool { linked[path]?.inode == Stamp(status).inode }

  /// If the disk is full, the tree has no record afterwards.
  func save(for tree: TreeName, at deployment: String) {
    let directory = Self.directory(at: deployment)
    var bytes = Self.magic + [isLeft ? 1 : 0]
    for (kind, entries) in [(Kind.built, built), (.linked, linked), (.moved, moved)] {
      for (path, stamp) in entries {
        bytes.append(kind.rawValue)
        bytes.append(littleEndian: UInt16(path.count))
        bytes += path
        bytes.append(littleEndian: stamp.inode)
        bytes.append(littleEndian: stamp.modified)
      }
    }
    guard isLeft || !built.isEmpty,
      (try? directory.write(ChecksumPlace.last.adding(to: bytes), as: tree.digest, isDurable: false)) != nil
    else { return Self.remove(of: tree, at: deployment) }
  }

  static func remove(of tree: TreeName, at deployment: String) {
    unlink(PathText.cString(directory(at: deployment).path(of: tree.digest)))
  }

  /// Removes the records of all other trees.
  static func keep(of trees: [TreeName], at deployment: String) {
    directory(at: deployment).keep(trees.map(\.digest))
  }

  private static func directory(at deployment: String) -> PrivateDirectory {
    PrivateDirectory("\(Deployment.statePath(in: deployment))/carried", suffix: "")
  }
}

extension CarryRecord.Stamp {
  init(_ status: stat) { self.init(inode: UInt64(status.st_ino), modified: FileStamp(status).modified) }
}
