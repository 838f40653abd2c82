import Glibc
import StreamDiffCore

/// The operations that a pull into an NDJSON file has received, kept beside that file until it is replaced. Calls block.
///
/// The next pull starts from them, and its comparison corrects whatever is outdated or from another source. The journal
/// therefore needs no sync, and any fault only ends it.
///
///     for each run: length u32 LE | CRC32C u32 LE | operations
struct OperationJournal {
  /// A smaller pull keeps no journal.
  private static let leastBytes: Int = 1 << 20
  /// Sorting and writing the entries takes up to this multiple of the journal's size on the same disk.
  private static let spaceFactor: UInt64 = 4
  private static let headBytes: Int = 8

  private let directory: OpenFile
  private let name: [UInt8]
  private let path: String
  private var file: OpenFile?
  private var size: UInt64 = 0
  private var unwritten: [UInt8] = []
  private var hasEnded: Bool = false

  /// Takes over the journal of an earlier pull, unless that pull still runs.
  init(in directory: OpenFile, named name: String) {
    self.directory = directory
    self.name = PathText.bytes(name)
    path = name
    open(adding: 0)
  }

  /// Whether `replay` has something to read.
  var isInherited: Bool { file != nil && size == 0 }

  /// Visits the complete runs, and makes `append` continue after them.
  mutating func replay(_ visit: (EncodedOperations) throws(FileError) -> Void) throws(FileError) {
    guard let file else { return }
    let end = UInt64(clamping: (try? file.status(path: path).st_size) ?? 0)
    while let head = read(Self.headBytes, at: size, before: end) {
      var reader = LittleEndianReader(head)
      guard let length = reader.u32(),
        let bytes = read(Int(length), at: size + UInt64(head.count), before: end),
        CRC32C(bytes).rawValue == reader.u32(), let operations = try? EncodedOperations(bytes)
      else { break }
      try visit(operations)
      size += UInt64(head.count + bytes.count)
    }
    if ftruncate(file.descriptor, off_t(size)) != 0 { remove() }
  }

  mutating func append(_ operations: EncodedOperations) {
    guard !hasEnded, operations.count > 0 else { return }
    unwritten.append(littleEndian: UInt32(operations.bytes.count))
    unwritten.append(littleEndian: CRC32C(operations.bytes).rawValue)
    unwritten += operations.bytes
    guard file != nil || unwritten.count >= Self.leastBytes else { return }
    if file == nil { open(adding: O_CREAT | O_EXCL) }
    var disk = statvfs()
    guard let file, fstatvfs(file.descriptor, &disk) == 0,
      UInt64(disk.f_bavail) * UInt64(disk.f_frsize) / Self.spaceFactor > size + UInt64(unwritten.count),
      (try? file.write(unwritten, at: size, path: path)) != nil
    else { return remove() }
    size += UInt64(unwritten.count)
    unwritten.removeAll(keepingCapacity: true)
  }

  mutating func remove() {
    if file != nil { directory.removeEntry(name) }
    (file, unwritten, hasEnded) = (nil, [], true)
  }

  /// Lets the next pull have the file.
  mutating func close() { (file, unwritten, hasEnded) = (nil, [], true) }

  private mutating func open(adding flags: Int32) {
    guard let opened = directory.openEntry(name[...], O_RDWR | O_NOFOLLOW | O_NONBLOCK | flags) else {
      return
    }
    // Another user must not get the values by leaving a file of this name.
    if flock(opened.descriptor, LOCK_EX | LOCK_NB) == 0, opened.ownStatus?.st_nlink == 1 { file = opened }
  }

  private func read(_ count: Int, at offset: UInt64, before end: UInt64) -> [UInt8]? {
    guard let file, count > 0, offset + UInt64(count) <= end else { return nil }
    let bytes = try? file.bytes(at: offset, count: count)
    return bytes?.count == count ? bytes : nil
  }
}
