import Glibc
import StreamDiffCore

/// What a tree held when a pull last verified it. With its seal, a kept tree can be deployed again without a server.
///
///     "SDSEAL02" | content | partial u8 | archive u8 | root 32 | publisher as text | number of files u32
///       | each `SealedEntry` | CRC32C of all that, u32
///
/// Release 0.5.0 wrote "SDSEAL01", without the number, and with only this for each file:
///
///     hash of the path u64 | hash of the modification time u32 | hash of the size u32
///
/// It takes a later seal for a missing one, and reads the tree instead.
///
/// If a file's size, time or mode differs from the seal just before the switch, the pull repairs the tree and runs
/// `--check` again.
struct TreeSeal: Sendable {
  private static let magic: [UInt8] = Array("SDSEAL02".utf8)
  private static let firstMagic: [UInt8] = Array("SDSEAL01".utf8)

  let offer: SourceOffer
  /// The root of what the pull has selected, after which the tree is named.
  let root: Digest
  let isArchive: Bool
  /// See `PullClient.publisher`.
  let publisher: String?
  private(set) var fileCount: Int = 0
  private var files: [UInt8] = []
  private var hasFirstFormat: Bool = false

  init(_ offer: SourceOffer, root: Digest, isArchive: Bool, publisher: String?) {
    (self.offer, self.root, self.isArchive, self.publisher) = (offer, root, isArchive, publisher)
  }

  var version: UInt64? { offer.content.version > 0 ? offer.content.version : nil }
  /// Whether it can tell of each single file whether its content or mode has changed.
  var isComplete: Bool { !hasFirstFormat && decoded.allSatisfy { $0.isDirectory || $0.digest != 0 } }
  /// See `LiveFiles.canCarry`. The first format lists no directories.
  var allowsCarrying: Bool { !isArchive && !hasFirstFormat }
  var byteCount: Int { files.count }
  /// `nil` if it is unknown.
  var topMode: UInt16? {
    var reader = LittleEndianReader(hasFirstFormat ? [] : files)
    return SealedEntry(reading: &reader, after: []).flatMap { $0.path.isEmpty ? $0.mode : nil }
  }

  /// The paths of its entries; `nil` for the first format, which has only their hashes.
  var paths: [[UInt8]]? { hasFirstFormat ? nil : decoded.map(\.path) }

  /// Its entries in key order; `nil` unless each file has a digest.
  var sortedEntries: [SealedEntry]? {
    guard !hasFirstFormat else { return nil }
    let entries = decoded
    guard entries.allSatisfy({ $0.isDirectory || $0.digest != 0 }) else { return nil }
    return entries.sorted { KeyOrder.precedes($0.path, $1.path) }
  }

  /// This seal with other entries.
  func listing(_ entries: [SealedEntry]) -> TreeSeal {
    var seal = TreeSeal(offer, root: root, isArchive: isArchive, publisher: publisher)
    var previous: [UInt8] = []
    for entry in entries { entry.append(to: &seal.files, after: exchange(&previous, with: entry.path)) }
    seal.fileCount = entries.count { !$0.isDirectory }
    return seal
  }

  /// This seal with what a pull has verified in a tree. Blocks.
  /// - Parameter unverified: the paths of `content` that differ from the keyspace.
  func listing(_ content: DirectoryContent, in tree: String, except unverified: Set<[UInt8]> = [])
    throws(FileError) -> TreeSeal
  {
    let directory = try RootedDirectory(directory: tree)
    let listed = content.entryArray.lazy.filter { !$0.path.isEmpty && !unverified.contains($0.path) }
    let top = SealedEntry([], try directory.status(of: []))
    return listing([top] + listed.compactMap { SealedEntry($0, in: directory) })
  }

  /// The seal's entries. For the first format, it finds their paths and modes in the tree. Blocks.
  /// - Returns: also the number of files that it has not found there.
  func entries(in tree: RootedDirectory) -> (entries: [SealedEntry], lostFiles: Int) {
    guard hasFirstFormat else { return (decoded, 0) }
    var reader = LittleEndianReader(files)
    var stamps: [UInt64: UInt64] = [:]
    while let path = reader.u64() { stamps[path] = reader.u64() }
    var found: [SealedEntry] = []
    tree.forEachFile(skipping: Exclusions.none.contains) { path, status in
      if let stamp = stamps[SHA256.digest(path).shortened] {
        found.append(SealedEntry(path, status, stamp: stamp))
      }
    }
    return (found, fileCount - found.count)
  }

  private var decoded: [SealedEntry] {
    var reader = LittleEndianReader(files)
    var entries: [SealedEntry] = []
    while let entry = SealedEntry(reading: &reader, after: entries.last?.path ?? []) { entries.append(entry) }
    return entries
  }

  // MARK: Storage

  /// Blocks, and takes no lock.
  /// - Returns: `nil` for a tree of release 0.4.0 or earlier, and for a damaged seal.
  init?(of tree: TreeName, at path: String) {
    guard let bytes = Self.directory(at: path).peek(tree.digest, limit: 1 << 30),
      var reader = LittleEndianReader(
        file: bytes, magic: bytes.starts(with: Self.magic) ? Self.magic : Self.firstMagic)
    else { return nil }
    guard let content = MachineReport.Content(reading: &reader), let isPartial = reader.u8(),
      let isArchive = reader.u8(),
      let root = reader.digest(), let publisher = reader.text(.u16)
    else { return nil }
    self.init(
      .init(content, isPartial: isPartial != 0), root: root, isArchive: isArchive != 0,
      publisher: publisher.isEmpty ? nil : publisher)
    hasFirstFormat = bytes.starts(with: Self.firstMagic)
    fileCount = hasFirstFormat ? reader.remaining / 16 : Int(reader.u32() ?? 0)
    files = Array(reader.take(reader.remaining) ?? [])
  }

  /// Blocks.
  /// - Returns: `false` if it has failed. A pull reads a tree without a seal, and carries no files out of it.
  @discardableResult
  func save(for tree: TreeName, at path: String, isDurable: Bool = false) -> Bool {
    let flags: [UInt8] = [offer.isPartial ? 1 : 0, isArchive ? 1 : 0]
    precondition(!hasFirstFormat, "a seal of the first format is only read")
    var bytes = Array(
      [Self.magic, offer.content.encode(), flags, root.bytes, (publisher ?? "").encodedText].joined())
    bytes.append(littleEndian: UInt32(fileCount))
    bytes += files
    let file = ChecksumPlace.last.adding(to: bytes)
    return (try? Self.directory(at: path).write(file, as: tree.digest, isDurable: isDurable)) != nil
  }

  /// Removes the seals of all other trees. Blocks.
  static func keep(of trees: [TreeName], at path: String) { directory(at: path).keep(trees.map(\.digest)) }

  static func file(of tree: TreeName, at path: String) -> String {
    directory(at: path).path(of: tree.digest)
  }

  private static func directory(at path: String) -> PrivateDirectory {
    PrivateDirectory("\(Deployment.statePath(in: path))/seals", suffix: "")
  }
}
