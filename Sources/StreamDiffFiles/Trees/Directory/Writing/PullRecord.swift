import Glibc
import StreamDiffCore

/// The file in the user's state that lists what pulls have written into one destination. Calls block. Not thread-safe.
///
///     format u8 | root | number of changes at the last rewrite u32 LE | origin 320 | length u16 LE | the destination's path |
///       the changes of `RecordedFiles`
///
/// A pull has written every entry of the content with that root, so a pull that finds this root reads no further. The root is
/// zero if no such content is known. The origin is padded with zeros, and format 1 lacks it.
///
/// A pull appends its changes, and its cost therefore follows them. It never syncs the file: after a lost write, later pulls
/// keep more.
final class PullRecord {
  typealias Change = RecordedFiles.Change

  struct Header {
    static let originBytes: Int = 320
    static let maximumBytes: Int = 39 + originBytes + Int(PATH_MAX)

    var hasOrigin: Bool = true
    var root: Digest?
    var rewrittenChanges: Int = 0
    /// From which history the content has come, in the form of `PullClient.publisher`; empty if that is unknown.
    var origin: [UInt8] = []
    var path: String

    init(path: String) { self.path = path }

    init?(decoding bytes: [UInt8]) {
      var reader = LittleEndianReader(bytes)
      guard let format = reader.u8(), 1...2 ~= format, let root = reader.digest(), let count = reader.u32(),
        let origin = reader.take(format == 1 ? 0 : Self.originBytes), let length = reader.u16(),
        let name = reader.take(Int(length))
      else { return nil }
      path = PathText.string(Array(name))
      guard PathText.bytes(path).elementsEqual(name) else { return nil }
      hasOrigin = format == 2
      self.root = root.bytes.contains { $0 != 0 } ? root : nil
      self.origin = origin.filter { $0 != 0 }
      rewrittenChanges = Int(count)
    }

    func encode() -> [UInt8] {
      var bytes = [hasOrigin ? 2 : 1] + (root?.bytes ?? [UInt8](repeating: 0, count: Digest.byteCount))
      bytes.append(littleEndian: UInt32(clamping: rewrittenChanges))
      if hasOrigin {
        bytes += (origin + [UInt8](repeating: 0, count: Self.originBytes)).prefix(Self.originBytes)
      }
      bytes.append(PathText.bytes(path), prefix: .u16)
      return bytes
    }
  }

  /// The file is rewritten when it has this many more changes than twice those of its last rewrite.
  private static let spareChanges: Int = 4096

  private let file: OpenFile
  /// Replaces the file atomically; `nil` for a file in memory.
  private let replace: (([UInt8]) throws -> Void)?
  var header: Header
  private var start: Int
  private var changeCount: Int
  private var pending: [UInt8] = []
  /// The paths that this pull has begun to write or to remove.
  private(set) var touched: [[UInt8]] = []
  /// After a failed write, the record stays as it is.
  private(set) var failure: (any Error)?

  /// Whether later processes find the record.
  var isSaved: Bool { replace != nil }
  var root: Digest? { header.root }

  /// Writes nothing yet. A file without a valid header counts as empty.
  /// - Parameter path: the directory's present path.
  init(_ file: OpenFile, of path: String, replace: (([UInt8]) throws -> Void)?) {
    self.file = file
    self.replace = replace
    let found = (try? file.bytes(at: 0, count: Header.maximumBytes)).flatMap(Header.init(decoding:))
    let size = Int((try? file.status(path: path))?.st_size ?? 0)
    header = found ?? Header(path: path)
    start = found?.encode().count ?? 0
    changeCount = found == nil ? 0 : max(0, size - start) / Change.byteCount
  }

  /// Changes that cannot be read count as missing.
  func read() -> RecordedFiles {
    let bytes = try? file.bytes(at: UInt64(start), count: changeCount * Change.byteCount)
    return RecordedFiles(decoding: (bytes ?? [])[...])
  }

  /// Notes an entry that the pull is going to write. Call `flush` before it gets its name.
  func announce(_ entry: DirectoryEntry) {
    touched.append(entry.path)
    Change.announcing(entry).append(to: &pending)
  }

  /// Notes a path that the keyspace lacks.
  func noteAbsence(of path: [UInt8]) { touched.append(path) }

  func flush() {
    guard !pending.isEmpty else { return }
    attempt { try append(exchange(&pending, with: [])) }
  }

  /// Records the end of a pull. The record must not be used afterwards.
  /// - Parameter root: that of the entries which the directory shares with the keyspace, if pulls have written them all.
  func finish(with changes: [Change], root: Digest?) {
    guard !changes.isEmpty || root != header.root else { return }
    pending = []
    for change in changes + [.endOfPull] { change.append(to: &pending) }
    flush()
    header.root = root
    attempt {
      try write(header.encode(), at: 0)
      if changeCount > 2 * header.rewrittenChanges + Self.spareChanges { try rewrite() }
    }
  }

  /// The record must not be used afterwards.
  func save(origin: [UInt8]) throws {
    guard origin != header.origin || !header.hasOrigin || start == 0 else { return }
    header.origin = origin
    try header.hasOrigin && start > 0 ? write(header.encode(), at: 0) : rewrite()
  }

  /// Writes the record in its shortest form. The record must not be used afterwards.
  /// - Parameter path: the directory's path, if it has moved.
  func rewrite(for path: String? = nil) throws {
    let changes = read().encode()
    header.path = path ?? header.path
    header.hasOrigin = true
    header.rewrittenChanges = changes.count / Change.byteCount
    if let replace { return try replace(header.encode() + changes) }
    try begin()
    try append(changes)
  }

  private func attempt(_ body: () throws -> Void) {
    guard failure == nil else { return }
    do { try body() } catch { failure = error }
  }

  private func begin() throws {
    guard ftruncate(file.descriptor, 0) == 0 else { throw FileError.system("truncate", path: shownPath) }
    let bytes = header.encode()
    try write(bytes, at: 0)
    start = bytes.count
    changeCount = 0
  }

  private func append(_ changes: [UInt8]) throws {
    if start == 0 { try begin() }
    try write(changes, at: UInt64(start + changeCount * Change.byteCount))
    changeCount += changes.count / Change.byteCount
  }

  private func write(_ bytes: [UInt8], at offset: UInt64) throws {
    guard offset + UInt64(bytes.count) <= fileSizeLimit else {
      throw FileError(.tooLarge, path: shownPath, "exceeds `ulimit -f`")
    }
    try file.write(bytes, at: offset, path: shownPath)
  }

  private var shownPath: String { "the record of \(PathText.display(header.path))" }
}
