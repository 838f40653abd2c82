import CLinux
import Glibc
import StreamDiffCore
import Synchronization

/// Finds the `PullRecord` of a destination in the user's state, and removes those of destinations that are gone. Calls block.
///
/// Half of a record's name comes from the directory's path, and half from its inode and that inode's generation. A
/// directory that was copied or created anew thus has no record, and one that was moved keeps it. On a file system without
/// generations, and for a destination that is a file, only the path counts.
///
/// A record belongs to one user on one host. If that user's state directory is not writable, a single pull has no
/// record, and so deletes nothing unless it has `--delete`.
struct PullRecordStore: Sendable {
  /// What the rounds of a pull share, including a record that cannot be saved.
  final class Memory: Sendable {
    let scope: ReadScope = ReadScope()
    private let latest: Mutex<(name: Digest, file: OpenFile)?> = Mutex(nil)

    fileprivate func file(named name: Digest, creating: Bool) -> OpenFile? {
      latest.withLock { latest in
        if latest?.name == name { return latest?.file }
        guard creating else { return nil }
        let descriptor = streamdiff_memory_file("pull record", 1)
        latest = descriptor < 0 ? nil : (name, OpenFile(owning: descriptor))
        return latest?.file
      }
    }
  }

  private static let suffix: String = ".files"
  /// With no more records than this, none is removed. A missing directory may only be unmounted.
  private static let unprunedRecords: Int = 64
  /// How many others each new record examines. At most one in so many then belongs to a directory that is gone.
  private static let examinedRecords: Int = 8
  /// FS_IOC_GETVERSION, which Swift does not import.
  private static let getGeneration: UInt = 0x8008_7601
  private static let halfBytes: Int = Digest.byteCount / 2
  private static let noInode: [UInt8] = [UInt8](repeating: 0, count: halfBytes)

  /// `nil` if the user has no state directory.
  let directory: String?
  let memory: Memory

  /// - Parameter root: the locked directory of `location`.
  /// - Returns: `nil` if there is no record, and the pull is a dry run or cannot create one.
  func open(for location: TreeLocation, _ root: OpenFile, _ rules: PullRules) -> PullRecord? {
    guard let resolved = ScanCacheFile.resolve(location.shownPath),
      let name = Self.name(of: resolved, location.file == nil ? root : nil)
    else { return nil }
    if let file = memory.file(named: name, creating: false) {
      return PullRecord(file, of: resolved, replace: nil)
    }
    if let directory,
      let saved = open(name, in: directory, for: resolved, isDryRun: rules.isDryRun)
    {
      return saved
    }
    return memory.file(named: name, creating: rules.follows).map {
      PullRecord($0, of: resolved, replace: nil)
    }
  }

  /// See `RecordedFiles.paths`.
  func paths(in location: TreeLocation, _ root: OpenFile, _ selection: PathSelection?) -> Set<UInt64>? {
    var rules = PullRules()
    rules.isDryRun = true
    return open(for: location, root, rules)?.read().paths(in: selection)
  }

  /// - Returns: `nil` if the destination is missing or empty, and so has nothing to lose.
  func origin(of path: String) -> String? {
    let names = try? RootedDirectory(directory: path).names(in: [])
    guard names?.isEmpty != true, let directory, let (resolved, name) = Self.place(of: path) else {
      return nil
    }
    let record = open(name, in: directory, for: resolved, isDryRun: true)
    return String(decoding: record?.header.origin ?? separateOrigin(of: resolved), as: UTF8.self)
  }

  /// A pull that cannot save its origin goes on without it.
  func save(origin: String, of path: String) {
    guard let directory, let (resolved, name) = Self.place(of: path),
      (try? open(name, in: directory, for: resolved, isDryRun: false)?.save(origin: Array(origin.utf8)))
        != nil
    else { return }
    separateOriginPath(of: resolved).map { _ = unlink(PathText.cString($0)) }
  }

  /// The origin of a record in format 1 is in a file of its own.
  private func separateOriginPath(of path: String) -> String? {
    directory.map { "\($0)/\(SHA256.digest(PathText.bytes(path))).origin" }
  }

  private func separateOrigin(of path: String) -> [UInt8] {
    separateOriginPath(of: path).flatMap { PrivateDirectory.read($0, limit: PullRecord.Header.originBytes) }
      ?? []
  }

  private func open(_ name: Digest, in directory: String, for path: String, isDryRun: Bool) -> PullRecord? {
    let files = PrivateDirectory(directory, suffix: Self.suffix)
    func record(named stored: Digest) -> PullRecord? {
      guard let file = Self.open(files.path(of: stored), isDryRun ? O_RDONLY : O_RDWR | O_CREAT) else {
        return nil
      }
      let record = PullRecord(file, of: path) { try files.write($0, as: name, isDurable: false) }
      if record.header.origin.isEmpty { record.header.origin = separateOrigin(of: record.header.path) }
      return record
    }
    if PathText.exists(files.path(of: name)) { return record(named: name) }
    let others = Self.names(in: directory)
    let inode = Array(name.bytes.suffix(Self.halfBytes))
    let former = others.first {
      inode != Self.noInode && $0.bytes.suffix(Self.halfBytes) == inode[...] && Self.isOrphan($0, in: files)
    }
    if isDryRun { return former.flatMap(record(named:)) }
    guard PrivateDirectory.create(directory) else { return nil }
    if let former, (try? record(named: former)?.rewrite(for: path)) != nil {
      unlink(PathText.cString(files.path(of: former)))
    }
    if others.count > Self.unprunedRecords {
      for other in others.shuffled().prefix(Self.examinedRecords) where Self.isOrphan(other, in: files) {
        unlink(PathText.cString(files.path(of: other)))
      }
    }
    return record(named: name)
  }

  /// The pattern that keeps a pull from changing the records, if they lie in its destination, as in a home directory.
  func exclusion(in destination: String) -> String? {
    guard let own = directory.flatMap(ScanCacheFile.resolve).map(PathText.bytes),
      let top = ScanCacheFile.resolve(destination).map({ PathText.bytes($0 == "/" ? $0 : $0 + "/") }),
      own.starts(with: top)
    else { return nil }
    return Exclusions.pattern(matching: Array(own[top.count...]))
  }

  /// Another user's file could make the pull delete anything.
  private static func open(_ path: String, _ access: Int32) -> OpenFile? {
    let file = OpenFile.opening(path, access | O_NOFOLLOW | O_NONBLOCK)
    return file?.ownStatus == nil ? nil : file
  }

  /// - Returns: `nil` if the path leads nowhere.
  private static func place(of path: String) -> (path: String, name: Digest)? {
    guard let resolved = PathText.resolved(path) else { return nil }
    let root = try? TreeLocation(directory: resolved).openDirectory(O_RDONLY)
    return name(of: resolved, root).map { (resolved, $0) }
  }

  /// - Parameter directory: `nil` for a file.
  private static func name(of path: String, _ directory: OpenFile?) -> Digest? {
    var inode = noInode
    var generation: UInt64 = 0
    let result = withUnsafeMutableBytes(of: &generation) { bytes in
      directory.map { ioctl($0.descriptor, getGeneration, bytes.baseAddress!) }
    }
    if result == 0, generation != 0, let status = try? directory?.status(path: path) {
      let numbers = [UInt8](littleEndian: status.st_ino) + [UInt8](littleEndian: generation)
      inode = Array(SHA256.digest(numbers).bytes.prefix(halfBytes))
    }
    // Under `sudo`, two users may share a state directory.
    let place = SHA256.digest([UInt8](littleEndian: geteuid()) + PathText.bytes(path))
    return Digest(bytes: Array(place.bytes.prefix(halfBytes)) + inode)
  }

  private static func names(in directory: String) -> [Digest] {
    let names = (try? RootedDirectory(directory: directory).names(in: [])) ?? []
    return names.compactMap { name in
      guard name.dropFirst(2 * Digest.byteCount).elementsEqual(suffix.utf8) else { return nil }
      return Digest(hex: String(decoding: name.prefix(2 * Digest.byteCount), as: UTF8.self))
    }
  }

  /// Whether the record's path no longer leads to its directory.
  private static func isOrphan(_ name: Digest, in files: PrivateDirectory) -> Bool {
    guard let file = open(files.path(of: name), O_RDONLY),
      let bytes = try? file.bytes(at: 0, count: PullRecord.Header.maximumBytes)
    else { return false }
    guard let header = PullRecord.Header(decoding: bytes) else {
      // A running pull may be about to write it.
      let written = (try? file.status(path: ""))?.st_mtim.tv_sec ?? 0
      return written < time(nil) - 86400
    }
    do {
      return Self.name(of: header.path, try TreeLocation(directory: header.path).openDirectory(O_RDONLY))
        != name
    } catch {
      return !PathText.exists(header.path)
    }
  }
}
