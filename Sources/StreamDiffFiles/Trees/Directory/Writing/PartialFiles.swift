import Glibc
import StreamDiffCore

/// A file of which some pieces are present, under a temporary name beside its old version: an interrupted pull, or a
/// session that broke off, left it.
struct PartialFile: Sendable {
  /// The path that the complete file is to have.
  let path: [UInt8]
  /// The number in the temporary name.
  let temporary: UInt64
  /// The content of the complete file.
  let layout: FileContent
  /// For each piece of `layout`, whether it is present.
  var present: [Bool]

  init(path: [UInt8], temporary: UInt64, pieces: [DirectoryRecord.Item], present: [Bool]) {
    self.path = path
    self.temporary = temporary
    self.present = present
    layout = FileContent(pieces)
  }

  /// Reads the file that a journal entry names, to see which pieces are present.
  ///
  /// - Returns: nil when there is no such file, or it has none of the pieces.
  init?(_ entry: PullJournal.Entry, in tree: RootedDirectory, meter: ScanMeter) {
    self.init(
      path: entry.path, temporary: entry.temporary, pieces: entry.pieces,
      present: Array(repeating: false, count: entry.pieces.count))
    var reader = PieceReader(tree)
    guard (try? tree.file(temporaryPath)) != nil else { return nil }
    meter.expect(UInt64(totalBytes))
    for (index, piece) in layout.pieces.enumerated() {
      present[index] = (try? reader.read(piece, of: temporaryPath) { _ in }) != nil
      meter.advance(UInt64(piece.length))
    }
    guard present.contains(true) else { return nil }
  }

  var items: [DirectoryRecord.Item] { layout.pieces.map(\.item) }
  var totalBytes: Int { layout.pieces.reduce(0) { $0 + $1.length } }
  var presentBytes: Int { zip(layout.pieces, present).reduce(0) { $0 + ($1.1 ? $1.0.length : 0) } }
  var entry: PullJournal.Entry { PullJournal.Entry(path: path, temporary: temporary, pieces: items) }

  var temporaryPath: [UInt8] { BytePath(path).parent + TemporaryName.make(temporary) }

  /// Finds a piece with this digest that is present.
  func piece(_ digest: Digest) -> FileContent.Piece? {
    // Not by `layout.piece`: of several such pieces it returns one that may be missing.
    layout.pieces.indices.first { present[$0] && layout.pieces[$0].digest == digest }.map {
      layout.pieces[$0]
    }
  }

  /// Visits the digest records of its pages and of the pieces that are present, not in order.
  func forEachRecord(using hash: inout SHA256, _ body: (DigestRecord) -> Void) {
    for page in layout.pages {
      body(
        DigestRecord(key: DirectoryKey.page(path, page.digest), value: layout.bytes(of: page), using: &hash))
    }
    for (index, piece) in layout.pieces.enumerated() where present[index] {
      body(DigestRecord(piece.item, of: path, using: &hash))
    }
  }
}

/// The partial files in a directory: finds those that earlier pulls and sessions left, and makes and removes others.
final class PartialFiles {
  private let disk: WritableTree
  private let journal: PullJournal
  /// By the path of the complete file: what earlier pulls and sessions left.
  private var files: [[UInt8]: [PartialFile]]
  /// The number in the last temporary name.
  private var number: UInt64
  private(set) lazy var placed: PlacedFiles = PlacedFiles(disk, self)

  /// - Parameter seed: makes temporary names of two runs differ.
  init(_ disk: WritableTree, _ files: [PartialFile], seed: UInt64) {
    self.disk = disk
    journal = PullJournal(disk.tree)
    self.files = Dictionary(grouping: files, by: \.path)
    number = disk.tree.singleFile.map { $0.temporaryBase | 1 << 31 | seed >> 34 } ?? seed
  }

  var all: [PartialFile] { Array(files.values.joined()) }

  func files(of path: [UInt8]) -> [PartialFile] { files[path] ?? [] }

  /// Gives the partial files of a path up: the caller of `files(of:)` removes them.
  func release(_ path: [UInt8]) { files[path] = nil }

  /// Keeps an incomplete file for a later session, with the partial files that it might have used.
  func keep(_ assembly: FileAssembly) {
    let found = assembly.partialFiles + (assembly.partialFile.map { [$0] } ?? [])
    if !found.isEmpty { files[assembly.path, default: []] += found }
  }

  /// Opens the file into which these pieces are written: a placed one, one of `found` that consists of the same pieces, or
  /// a new one.
  func open(
    _ path: [UInt8], _ items: [DirectoryRecord.Item], _ found: [PartialFile]
  ) throws(FileError) -> FileAssembly.Target {
    if let target = try placed.open(path, items) { return target }
    for file in found where file.items == items {
      guard let opened = try reopen(file.temporaryPath) else { continue }
      return FileAssembly.Target(temporary: file.temporary, file: opened, written: file.present)
    }
    let (temporary, file) = try makeFile(beside: path)
    try remember(items, of: path, temporary: temporary)
    return FileAssembly.Target(temporary: temporary, file: file)
  }

  /// Lets the next pull find these pieces in a temporary file.
  func remember(_ items: [DirectoryRecord.Item], of path: [UInt8], temporary: UInt64) throws(FileError) {
    if !items.isEmpty {
      try journal.append(PullJournal.Entry(path: path, temporary: temporary, pieces: items))
    }
  }

  /// The number for a new temporary name.
  func nextNumber() -> UInt64 {
    number &+= 1
    return number
  }

  /// Opens a temporary file for writing, and includes it in the next sync.
  /// - Returns: `nil` if it cannot be opened. `errno` has the reason.
  func reopen(_ temporaryPath: [UInt8]) throws(FileError) -> OpenFile? {
    let (parent, name) = try disk.tree.parent(of: temporaryPath)
    guard let opened = parent.openEntry(name, O_RDWR | O_NOFOLLOW) else { return nil }
    try disk.noteChange(of: temporaryPath)
    return opened
  }

  /// Creates an empty file under a temporary name in the directory of `path`.
  func makeFile(beside path: [UInt8]) throws(FileError) -> (number: UInt64, file: OpenFile) {
    let (temporary, descriptor) = try make(beside: path) { parent, name in
      openat(parent, name, O_RDWR | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0o600)
    }
    return (temporary, OpenFile(owning: descriptor))
  }

  /// Creates a file or link with `create`, under a temporary name in the directory of `path`.
  ///
  /// - Returns: the number in the name, and the result of `create`, which is not negative.
  func make(
    beside path: [UInt8], _ create: (_ parent: Int32, _ name: UnsafePointer<CChar>) -> Int32
  ) throws(FileError) -> (number: UInt64, result: Int32) {
    let number = nextNumber()
    return (number, try disk.make(beside: path, named: TemporaryName.make(number), create))
  }

  /// Gives the file at `original` a further, temporary name in the directory of `path`.
  ///
  /// - Returns: the number in that name.
  func link(_ original: [UInt8], beside path: [UInt8]) throws(FileError) -> UInt64 {
    let (directory, name) = try disk.tree.parent(of: original)
    return try make(beside: path) { parent, temporary in
      withCString(name) { linkat(directory.descriptor, $0, parent, temporary, 0) }
    }.number
  }

  /// Removes the file with this number from the directory of `path`.
  func remove(_ temporary: UInt64, of path: [UInt8]) {
    guard let (parent, _) = try? disk.tree.parent(of: path) else { return }
    parent.removeEntry(TemporaryName.make(temporary))
  }

  func remove(_ files: [PartialFile]) {
    for file in files { remove(file.temporary, of: file.path) }
  }

  /// Removes what earlier pulls and sessions left.
  func removeAll() {
    remove(all)
    files = [:]
  }

  /// Drops journal entries of files that have their names.
  ///
  /// - Parameter complete: the entries of complete files that still lack their names.
  func compactJournal(onlyIfLong: Bool, keeping complete: () -> [PullJournal.Entry]) throws(FileError) {
    guard !onlyIfLong || journal.isLong else { return }
    try journal.compact(to: all.map(\.entry) + complete())
  }

  func removeJournal() { journal.remove() }
}

/// Records which pieces each partial file is to hold, so that the next pull can use what a killed one left.
///
/// The journal needs no sync: whether a piece is present is decided by reading it and comparing its digest, and a torn
/// end loses only the last file. It is a file of entries, one after the other:
///
///     body length u32 | CRC-32C of the body u32 | body:
///     path length u32 | path | number of the temporary name u64 | pieces u32 | (SHA-256 | length u32) each
///
/// Integers are little-endian. Reading ends at the first entry that is incomplete or damaged.
final class PullJournal {
  struct Entry {
    var path: [UInt8]
    var temporary: UInt64
    var pieces: [DirectoryRecord.Item]
  }

  /// The number in the journal's own temporary name.
  private var number: UInt64 { tree.singleFile?.temporaryBase ?? 0 }
  /// The number in its name while it is rewritten.
  private var successor: UInt64 { number + 1 }
  /// Above this size the journal is rewritten without old entries, when there is an occasion.
  private static let compactionBytes: UInt64 = 1 << 20

  private let tree: RootedDirectory
  private var file: OpenFile?
  private var length: UInt64 = 0
  /// The length after the last rewrite.
  private var compactedLength: UInt64 = 0

  var isLong: Bool { length >= Self.compactionBytes + 2 * compactedLength }

  init(_ tree: RootedDirectory) { self.tree = tree }

  var names: [[UInt8]] { [TemporaryName.make(number), TemporaryName.make(successor)] }

  /// Reads the entries of an earlier pull; none where there is no journal.
  func read() throws(FileError) -> [Entry] {
    let name = TemporaryName.make(number)
    let file: OpenFile
    do throws(FileError) {
      file = try tree.file(name)
    } catch {
      guard error.code == .changed else { throw error }
      return []
    }
    var entries: [Entry] = []
    var offset: UInt64 = 0
    let size = UInt64(try file.status(path: tree.display(name)).st_size)
    while offset + 8 <= size {
      let head = try file.bytes(at: offset, count: 8, path: tree.name)
      var reader = LittleEndianReader(head)
      guard let count = reader.u32(), let checksum = reader.u32(), offset + 8 + UInt64(count) <= size else {
        break
      }
      let body = try file.bytes(at: offset + 8, count: Int(count), path: tree.name)
      guard CRC32C(body.span.bytes).rawValue == checksum, let entry = Entry(body) else { break }
      entries.append(entry)
      offset += 8 + UInt64(count)
    }
    return entries
  }

  func append(_ entry: Entry) throws(FileError) {
    if file == nil { file = try create(number) }
    try write(entry)
  }

  /// Rewrites the journal with these entries alone.
  func compact(to entries: [Entry]) throws(FileError) {
    defer { compactedLength = length }
    guard !entries.isEmpty else { return remove() }
    file = try create(successor)
    for entry in entries { try write(entry) }
    let renamed = withCString(TemporaryName.make(successor)) { new in
      withCString(TemporaryName.make(number)) {
        renameat(tree.root.descriptor, new, tree.root.descriptor, $0)
      }
    }
    guard renamed == 0 else { throw .system("rename", path: tree.display(TemporaryName.make(number))) }
  }

  func remove() {
    (file, length) = (nil, 0)
    for name in names {
      tree.root.removeEntry(name)
    }
  }

  private func create(_ number: UInt64) throws(FileError) -> OpenFile {
    length = 0
    let name = TemporaryName.make(number)
    guard let file = tree.root.openEntry(name[...], O_RDWR | O_CREAT | O_TRUNC | O_NOFOLLOW) else {
      // It does not concern the file of the entry: `concernsOneEntry` must be false.
      var error = FileError.system("create", path: tree.display(name))
      error.errorNumber = 0
      throw error
    }
    return file
  }

  private func write(_ entry: Entry) throws(FileError) {
    guard let file else { preconditionFailure("the journal is open") }
    let body = entry.encode()
    var bytes: [UInt8] = []
    bytes.reserveCapacity(body.count + 8)
    bytes.append(littleEndian: UInt32(body.count))
    bytes.append(littleEndian: CRC32C(body.span.bytes).rawValue)
    bytes += body
    try file.write(bytes, at: length, path: tree.name)
    length += UInt64(bytes.count)
  }
}

extension PullJournal.Entry {
  func encode() -> [UInt8] {
    var bytes: [UInt8] = []
    bytes.reserveCapacity(16 + path.count + pieces.count * DirectoryRecord.itemBytes)
    bytes.append(path, prefix: .u32)
    bytes.append(littleEndian: temporary)
    bytes.append(littleEndian: UInt32(pieces.count))
    for piece in pieces { piece.append(to: &bytes) }
    return bytes
  }

  /// - Returns: nil for bytes that `encode` never returns.
  init?(_ bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let path = reader.field(.u32), let temporary = reader.u64(),
      let count = reader.u32(), count <= PieceList.maximumPieces,
      Int(count) * DirectoryRecord.itemBytes == reader.remaining,
      (try? DirectoryKey.check(path)) != nil,
      let pieces = PieceList.read(&reader, count: Int(count), atDepth: 0)
    else { return nil }
    self.init(path: path, temporary: temporary, pieces: pieces)
  }
}
