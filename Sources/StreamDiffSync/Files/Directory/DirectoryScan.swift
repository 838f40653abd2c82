import Glibc
import StreamDiffCore

/// An entry of a directory tree that could not be read, or that kept changing.
public struct UnreadEntry: Sendable {
  /// Relative; a directory's path ends in "/", and nothing below it was read either.
  public let path: [UInt8]
  public let error: FileError
}

/// Reads a directory tree: first all names, then every file, several at a time.
struct DirectoryScan {
  let content: DirectoryContent
  /// What `content` lacks, though it is there. In key order.
  let unread: [UnreadEntry]
  /// Sockets, pipes and devices, which are left out.
  let skipped: [[UInt8]]
  /// Paths of partial files, which are left out.
  let partialFiles: [[UInt8]]
  /// Files that are setuid or setgid; these bits are not transferred.
  let setIDFiles: [[UInt8]]
  /// Directories that hold something excluded, at any depth.
  let directoriesWithExclusions: Set<[UInt8]>

  /// - Throws: a `FileError` where the directory itself cannot be read, or nothing can be.
  static func run(
    _ path: String, excluding exclusions: Exclusions = .none, meter: ScanMeter
  ) async throws -> DirectoryScan {
    let walk = try await FileThreads.run {
      try DirectoryWalk(RootedDirectory(opening: path), exclusions: exclusions)
    }
    let files = try await ScannedFiles.read(walk.found, in: path, meter)
    let content = await FileThreads.run { DirectoryContent(files.entries) }
    let unread = (walk.unread + files.unread).sorted { KeyOrder.precedes($0.path, $1.path) }
    return DirectoryScan(
      content: content, unread: unread, skipped: walk.skipped, partialFiles: walk.partialFiles,
      setIDFiles: walk.setIDFiles, directoriesWithExclusions: walk.directoriesWithExclusions)
  }
}

/// The names, kinds, modes and sizes in a directory tree, before any file is read.
///
/// Links are not followed, and the root's own mode is not kept.
private struct DirectoryWalk {
  // See `DirectoryScan` for the other results.
  private(set) var found: [FoundEntry] = []
  private(set) var unread: [UnreadEntry] = []
  private(set) var skipped: [[UInt8]] = []
  private(set) var partialFiles: [[UInt8]] = []
  private(set) var setIDFiles: [[UInt8]] = []
  private(set) var directoriesWithExclusions: Set<[UInt8]> = []
  private let exclusions: Exclusions

  /// Walks everything under `tree` that is not excluded, and sorts `found` by key.
  init(_ tree: RootedDirectory, exclusions: Exclusions = .none) throws(FileError) {
    self.exclusions = exclusions
    var directories: [[UInt8]] = [[]]
    while let directory = directories.popLast() {
      let first = found.count
      try list(directory, of: tree)
      // The last one found is listed next: its parents are still open then.
      for entry in found[first...] where DirectoryKey.isDirectory(entry.path) {
        directories.append(entry.path)
      }
    }
    found.sort { KeyOrder.precedes($0.path, $1.path) }
  }

  private mutating func list(_ directory: [UInt8], of tree: RootedDirectory) throws(FileError) {
    let names: [[UInt8]]
    do throws(FileError) { names = try tree.names(in: directory) } catch {
      return try leaveOut(directory, because: error)
    }
    for name in names {
      let path = directory + name
      if TemporaryName.matches(name) {
        partialFiles.append(path)
      } else if exclusions.contains(path) {
        noteExclusion(of: path)
      } else {
        do throws(FileError) { try add(path, of: tree) } catch { try leaveOut(path, because: error) }
      }
    }
  }

  private mutating func leaveOut(_ path: [UInt8], because error: FileError) throws(FileError) {
    guard !path.isEmpty, error.concernsOneSource else { throw error }
    unread.append(UnreadEntry(path: path, error: error))
  }

  private mutating func add(_ path: [UInt8], of tree: RootedDirectory) throws(FileError) {
    guard path.count < DirectoryKey.maximumPathBytes else {
      throw FileError(
        .tooLarge, path: tree.display(path), "a path of over \(DirectoryKey.maximumPathBytes) bytes")
    }
    let status = try tree.status(of: path)
    let mode = UInt16(status.st_mode & 0o7777)
    switch status.st_mode & S_IFMT {
    case S_IFREG:
      if mode & DirectoryRecord.setIDBits != 0 { setIDFiles.append(path) }
      found.append(FoundEntry(path: path, mode: mode, kind: .file, bytes: UInt64(status.st_size)))
    case S_IFDIR:
      let path = path + [UInt8(ascii: "/")]
      guard !exclusions.contains(path) else { return noteExclusion(of: path) }
      found.append(FoundEntry(path: path, mode: mode, kind: .directory))
    case S_IFLNK:
      found.append(FoundEntry(path: path, mode: DirectoryRecord.linkMode, kind: .link))
    default:
      skipped.append(path)
    }
  }

  private mutating func noteExclusion(of path: [UInt8]) {
    var directory = DirectoryKey.directory(of: path)
    while !directory.isEmpty, directoriesWithExclusions.insert(directory).inserted {
      directory = DirectoryKey.directory(of: directory)
    }
  }
}
