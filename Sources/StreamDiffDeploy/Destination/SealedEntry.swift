import Glibc
import StreamDiffCore

/// A file, link or directory as a pull has verified it.
///
///     bytes shared with the previous path u16 | length of the rest u16 | the rest | mode u16
///     | hash of the modification time u32 | hash of the size u32 | change time u32 | hash of the content u64
struct SealedEntry: Sendable {
  enum State {
    case intact
    /// It has another modification time, so only its content can tell.
    case touched
    case edited
  }

  /// A larger file with another size than the sealed one is fetched again without being read. It may be a log or a database.
  static let largestEdit: Int = 1 << 20

  /// Ends in "/" for a directory, and is empty for the top one.
  let path: [UInt8]
  private(set) var mode: UInt16
  /// The hashes of the size and of the modification time.
  private(set) var stamp: UInt64
  /// The low bits of the change time. Each new hard link sets it, so only an equal one says anything.
  private var changed: UInt32
  /// 0 if it is unknown.
  let digest: UInt64

  var isDirectory: Bool { path.isEmpty || DirectoryKey.isDirectory(path) }
  var isBytecode: Bool { PythonCache.contains(path) }
  var isEmptyFile: Bool { hasSize(0) }

  /// See `largestEdit`.
  func isRewritten(toBytes size: UInt64) -> Bool { size > Self.largestEdit && !isDirectory && !hasSize(size) }

  private func hasSize(_ bytes: UInt64) -> Bool {
    var size = SplitMix64(seed: bytes)
    return stamp >> 32 == size.next() & 0xffff_ffff
  }

  /// - Parameter stamp: `nil` for that of `status`.
  init(_ path: [UInt8], _ status: stat, stamp: UInt64? = nil, digest: UInt64 = 0) {
    self.init(path, mode: Self.mode(of: status), FileStamp(status), digest: digest)
    if let stamp { self.stamp = stamp }
  }

  /// Takes what the pull has seen of a file, so that an edit during the download does not count as verified. Blocks.
  init?(_ entry: DirectoryEntry, in tree: RootedDirectory) {
    if entry.kind == .file, let seen = entry.stamp {
      self.init(
        entry.path, mode: entry.mode | (entry.accessListBits ?? 0), seen, digest: Self.digest(of: entry))
    } else {
      guard let status = try? tree.directStatus(of: entry.path) else { return nil }
      self.init(entry.path, status, digest: Self.digest(of: entry))
    }
  }

  private init(_ path: [UInt8], mode: UInt16, _ file: FileStamp, digest: UInt64) {
    self.path = path
    self.mode = mode
    self.digest = digest
    stamp = Self.stamp(of: file)
    changed = UInt32(truncatingIfNeeded: file.changed)
  }

  /// - Parameter comparesChangeTime: also takes a file with another change time for touched.
  func state(given status: stat, comparesChangeTime: Bool = false) -> State {
    guard (status.st_mode & S_IFMT == S_IFDIR) == isDirectory else { return .edited }
    // A file system may not store every mode.
    let isUnchanged = changed == UInt32(truncatingIfNeeded: FileStamp(status).changed)
    guard isUnchanged || mode == Self.mode(of: status) else { return .edited }
    let found = Self.stamp(of: FileStamp(status))
    if isDirectory || found == stamp && (isUnchanged || !comparesChangeTime) { return .intact }
    return found >> 32 == stamp >> 32 ? .touched : .edited
  }

  /// Whether a file has this entry's size and modification time, whatever its mode.
  func hasContent(of status: stat) -> Bool { stamp == Self.stamp(of: FileStamp(status)) }

  /// Whether both have the same path, content and modification time.
  func isSameFile(as other: SealedEntry) -> Bool {
    stamp == other.stamp && digest == other.digest && path == other.path
  }

  /// This entry for a file that is known to have its content.
  func restamped(_ status: stat) -> SealedEntry { SealedEntry(path, status, digest: digest) }

  /// This entry for a scanned one; `nil` if that has other content or another mode.
  func confirmed(by entry: DirectoryEntry) -> SealedEntry? {
    let hasMode = entry.kind == .link || mode == entry.mode | (entry.accessListBits ?? 0)
    guard hasMode, digest == Self.digest(of: entry) else { return nil }
    return entry.stamp.map { SealedEntry(path, mode: mode, $0, digest: digest) } ?? self
  }

  static func digest(of entry: DirectoryEntry) -> UInt64 {
    switch entry.content {
    case .directory: return 0
    case .link(let target): return SHA256.digest(target).shortened | 1
    case .file(let file):
      return 1
        | file.pieces.reduce(0) { digest, piece in
          var mixer = SplitMix64(seed: digest ^ piece.digest.shortened)
          return mixer.next()
        }
    }
  }

  /// The stamp of an entry whose size is known, and whose time is not.
  static func stamp(ofUnverified status: stat) -> UInt64 { stamp(of: FileStamp(status)) ^ 1 }

  private static func stamp(of file: FileStamp) -> UInt64 {
    var size = SplitMix64(seed: file.size)
    var time = SplitMix64(seed: file.modified)
    return size.next() << 32 | time.next() >> 32
  }

  private static func mode(of status: stat) -> UInt16 { UInt16(status.st_mode & 0o7777) }

  // MARK: Encoding

  func append(to bytes: inout [UInt8], after previous: [UInt8]) {
    var shared = 0
    while shared < min(path.count, previous.count), path[shared] == previous[shared] { shared += 1 }
    bytes.append(littleEndian: UInt16(shared))
    bytes.append(littleEndian: UInt16(path.count - shared))
    bytes += path[shared...]
    bytes.append(littleEndian: mode)
    bytes.append(littleEndian: stamp)
    bytes.append(littleEndian: changed)
    bytes.append(littleEndian: digest)
  }

  init?(reading reader: inout LittleEndianReader, after previous: [UInt8]) {
    guard let shared = reader.u16(), shared <= previous.count, let length = reader.u16(),
      let rest = reader.take(Int(length)), let mode = reader.u16(), let stamp = reader.u64(),
      let changed = reader.u32(), let digest = reader.u64()
    else { return nil }
    path = Array(previous.prefix(Int(shared))) + rest
    self.mode = mode
    self.stamp = stamp
    self.changed = changed
    self.digest = digest
  }
}
