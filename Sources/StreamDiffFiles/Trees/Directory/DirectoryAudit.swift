import StreamDiffCore

/// Checks a directory keyspace entry by entry, in key order, for paths that no pull could write: a file that lists
/// missing pieces, a path without its directory, a name that is both a directory and something else.
public struct DirectoryAudit {
  public struct Fault: Hashable, Sendable {
    public var path: [UInt8]
    public var detail: String
  }

  /// The values found so far under the keys of one path.
  private struct Entry {
    var path: [UInt8]
    var content: DirectoryRecord.Content?
    var pages: [Digest: [DirectoryRecord.Item]] = [:]
    var pieces: Set<Digest> = []
  }

  private var entry: Entry?
  /// Directories that may hold the next path, each in the one before.
  private var directories: [[UInt8]] = []
  /// Files and links whose name a following directory could have, each path a prefix of the next.
  private var files: [[UInt8]] = []
  private var faults: [Fault] = []

  public init() {}

  /// - Parameter value: the value under `key`, whose digest was checked.
  public mutating func add(key: Span<UInt8>, value: Span<UInt8>) {
    let decoded: DirectoryKey
    do throws(FileError) {
      decoded = try DirectoryKey(decoding: key)
    } catch {
      let key = key.withUnsafeBufferPointer { Array($0) }
      return faults.append(Fault(path: Array(DirectoryKey.path(of: key)), detail: error.detail))
    }
    if entry?.path != decoded.path {
      closeEntry()
      entry = Entry(path: decoded.path)
    }
    switch decoded.tail {
    case .record: addRecord(value.withUnsafeBufferPointer { Array($0) }, decoded.path)
    case .page(let digest):
      entry?.pages[digest] = PieceList.decode(page: value.withUnsafeBufferPointer { Array($0) })
    case .piece(let digest): entry?.pieces.insert(digest)
    }
  }

  /// Returns the faults found since the last call.
  public mutating func takeFaults() -> [Fault] {
    defer { faults = [] }
    return faults
  }

  /// Checks the last path: no entry follows.
  public mutating func finish() { closeEntry() }

  private mutating func addRecord(_ bytes: [UInt8], _ path: [UInt8]) {
    while let last = directories.last, !path.starts(with: last) { directories.removeLast() }
    while let last = files.last, !path.starts(with: last) { files.removeLast() }
    let name = DirectoryKey.isDirectory(path) ? path.dropLast() : path[...]
    if case let parent = BytePath(path).parent, !parent.isEmpty, directories.last != parent {
      fault(path, "its directory has no record")
    }
    if DirectoryKey.isDirectory(path) {
      if files.contains(where: { $0.elementsEqual(name) }) {
        fault(path, "it is a directory and something else")
      }
      directories.append(path)
    } else {
      files.append(path)
    }
    do throws(FileError) {
      entry?.content = try DirectoryRecord(decoding: bytes, path: path).content
    } catch {
      fault(path, error.detail)
    }
  }

  private mutating func closeEntry() {
    guard let entry else { return }
    self.entry = nil
    guard case .file(let depth, let size, let items) = entry.content else { return }
    var pieces = items
    if depth == 1 {
      let missing = items.count { entry.pages[$0.digest] == nil }
      guard missing == 0 else { return fault(entry.path, "\(missing) parts of its list are missing") }
      pieces = items.flatMap { entry.pages[$0.digest] ?? [] }
    }
    let missing = pieces.count { !entry.pieces.contains($0.digest) }
    if missing > 0 { return fault(entry.path, "\(missing) of its \(pieces.count) pieces are missing") }
    let listed = pieces.reduce(UInt64(0)) { $0 + UInt64($1.length) }
    if listed != size { fault(entry.path, "its pieces have \(listed) bytes, its record says \(size)") }
  }

  private mutating func fault(_ path: [UInt8], _ detail: String) {
    faults.append(Fault(path: path, detail: detail))
  }
}
