import Glibc
import StreamDiffCore

/// What a tree held when a pull last verified it. With its seal, a kept tree can be deployed again without a server.
///
///     "SDSEAL01" | content | partial u8 | archive u8 | root 32 | publisher as text | files | CRC32C of all that, u32
///     file: hash of the path u64 | hash of the modification time u32 | hash of the size u32
struct TreeSeal: Sendable {
  private static let magic: [UInt8] = Array("SDSEAL01".utf8)

  let offer: DeploymentMachine.Offer
  /// The root of what the pull has selected, after which the tree is named.
  let root: Digest
  let isArchive: Bool
  /// See `PullClient.publisher`.
  let publisher: String?
  private var files: [UInt8] = []

  init(_ offer: DeploymentMachine.Offer, root: Digest, isArchive: Bool, publisher: String?) {
    (self.offer, self.root, self.isArchive, self.publisher) = (offer, root, isArchive, publisher)
  }

  var version: UInt64? { offer.content.version > 0 ? offer.content.version : nil }
  var fileCount: Int { files.count / 16 }
  /// Eight bytes of the hash of each path.
  var pathList: [UInt8] { (0..<fileCount).flatMap { files[16 * $0..<16 * $0 + 8] } }

  /// This seal with the present files of a tree. Blocks.
  /// - Parameter content: what a pull has just left in the tree, which saves the walk.
  func listing(_ tree: String, _ local: LocalPaths, holding content: DirectoryContent? = nil)
    throws(FileError)
    -> TreeSeal
  {
    var seal = self
    seal.files = []
    func add(_ path: [UInt8], _ stamp: FileStamp) {
      seal.files.append(littleEndian: SHA256.digest(path).shortened)
      seal.files.append(littleEndian: Self.stamp(of: stamp))
    }
    let directory = try RootedDirectory(opening: TreeLocation(directory: tree))
    guard let content else {
      directory.forEachFile(skipping: local.contains) { add($0, FileStamp($1)) }
      return seal
    }
    for entry in content.entries where entry.kind != .directory {
      let known = entry.kind == .file && entry.isCacheable ? entry.stamp : nil
      if let stamp = known ?? (try? directory.status(of: entry.path)).map(FileStamp.init) {
        add(entry.path, stamp)
      }
    }
    return seal
  }

  /// The listed files of a tree, and a hash of the modification times that have changed, which is 0 if none has. Blocks.
  /// - Returns: `nil` if one is gone, or has another size.
  func listedFiles(in tree: RootedDirectory) -> (inodes: [[UInt8]: FileStamp.Identity], touches: UInt64)? {
    var reader = LittleEndianReader(files)
    var stamps: [UInt64: UInt64] = [:]
    while let path = reader.u64() { stamps[path] = reader.u64() }
    var (found, touches) = ([[UInt8]: FileStamp.Identity](), UInt64(0))
    tree.forEachFile(skipping: Exclusions.none.contains) { path, status in
      let stamp = Self.stamp(of: FileStamp(status))
      guard let listed = stamps[SHA256.digest(path).shortened], listed >> 32 == stamp >> 32 else { return }
      found[path] = FileStamp(status).identity
      if listed != stamp { touches &+= stamp | 1 }
    }
    return found.count == fileCount ? (found, touches) : nil
  }

  /// Leaves out the change time, which each new hard link sets.
  private static func stamp(of file: FileStamp) -> UInt64 {
    var size = SplitMix64(seed: file.size)
    var time = SplitMix64(seed: file.modified)
    return size.next() << 32 | time.next() >> 32
  }

  // MARK: Storage

  /// Blocks, and takes no lock.
  /// - Returns: `nil` for a tree of release 0.4.0 or earlier, and for a damaged seal.
  init?(of tree: TreeName, at path: String) {
    guard let bytes = Self.directory(at: path).read(Self.name(of: tree), limit: 1 << 30),
      bytes.starts(with: Self.magic),
      bytes.suffix(4).elementsEqual([UInt8](littleEndian: CRC32C(Array(bytes.dropLast(4))).rawValue))
    else { return nil }
    var reader = LittleEndianReader(bytes.dropFirst(Self.magic.count).dropLast(4))
    guard let content = MachineReport.Content(reading: &reader), let isPartial = reader.u8(),
      let isArchive = reader.u8(),
      let root = reader.digest(), let publisher = reader.encodedText()
    else { return nil }
    self.init(
      .init(content, isPartial: isPartial != 0), root: root, isArchive: isArchive != 0,
      publisher: publisher.isEmpty ? nil : publisher)
    files = Array(reader.take(reader.remaining) ?? [])
  }

  /// Blocks. A failure costs only time, because a tree without a seal is read instead.
  func save(for tree: TreeName, at path: String) {
    let flags: [UInt8] = [offer.isPartial ? 1 : 0, isArchive ? 1 : 0]
    var bytes = Array(
      [Self.magic, offer.content.encode(), flags, root.bytes, (publisher ?? "").encodedText, files].joined())
    bytes.append(littleEndian: CRC32C(bytes).rawValue)
    try? Self.directory(at: path).write(bytes, as: Self.name(of: tree), isDurable: false)
  }

  /// Removes the seals of all other trees. Blocks.
  static func keep(of trees: [TreeName], at path: String) {
    guard let seals = try? RootedDirectory(opening: TreeLocation(directory: place(at: path))) else { return }
    let kept = Set(trees.map { Array("\(name(of: $0))".utf8) })
    for file in (try? seals.names(in: [])) ?? [] where !kept.contains(file) {
      _ = withCString(file) { unlinkat(seals.root.descriptor, $0, 0) }
    }
  }

  private static func place(at path: String) -> String { "\(Deployment.statePath(in: path))/seals" }
  private static func directory(at path: String) -> PrivateDirectory {
    PrivateDirectory(place(at: path), suffix: "")
  }
  private static func name(of tree: TreeName) -> Digest { SHA256.digest(Array(tree.description.utf8)) }
}
