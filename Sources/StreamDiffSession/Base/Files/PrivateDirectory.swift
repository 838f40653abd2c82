import Glibc
package import StreamDiffCore

/// A directory in which this program keeps files for itself, each named by a digest and a suffix. Calls block.
package struct PrivateDirectory: Sendable {
  private let directory: String
  private let suffix: String

  /// Creates nothing.
  package init(_ directory: String, suffix: String) { (self.directory, self.suffix) = (directory, suffix) }

  package func path(of name: Digest) -> String { "\(directory)/\(name)\(suffix)" }

  /// Reads a file, and marks it as used.
  /// - Returns: `nil` if it is missing, unreadable, too large, or another user's.
  package func read(_ name: Digest, limit: Int) -> [UInt8]? { Self.read(path(of: name), limit: limit) }

  /// As `read`, but writes nothing. It suits files that `prune` does not remove by age.
  package func peek(_ name: Digest, limit: Int) -> [UInt8]? {
    Self.read(path(of: name), limit: limit, marksUse: false)
  }

  package static func read(_ path: String, limit: Int, marksUse: Bool = true) -> [UInt8]? {
    guard let file = OpenFile.opening(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK), let status = file.ownStatus,
      status.st_size <= limit
    else { return nil }
    if marksUse { futimens(file.descriptor, nil) }  // `prune` goes by the time of the last use
    return [UInt8](unsafeUninitializedCapacity: Int(status.st_size)) { buffer, count in
      count = (try? file.read(into: UnsafeMutableRawBufferPointer(buffer), at: 0, path: path)) ?? 0
    }
  }

  /// Creates or replaces a file atomically.
  package func write(_ bytes: [UInt8], as name: Digest, isDurable: Bool) throws {
    let shown = printable(PathText.bytes(path(of: name)))
    guard bytes.count <= fileSizeLimit else {
      throw FileError(.tooLarge, path: shown, "exceeds `ulimit -f`")
    }
    try replace(name, isDurable: isDurable) { file in
      try file.write(bytes, at: 0, path: shown)
    }
  }

  /// As `write`, for content that `fill` writes in parts.
  package func replace(_ name: Digest, isDurable: Bool, _ fill: (OpenFile) throws -> Void) throws {
    _ = try opened()
    let destination = PathText.bytes(path(of: name))
    // `prune` removes such a name, if a killed process leaves it.
    let temporary = "\(SHA256.digest([UInt8](littleEndian: UInt64.random(in: 0 ... .max))))\(suffix)"
    let pending = try PendingFile(
      destination, temporaryName: Array(temporary.utf8), shownAs: printable(destination))
    try fill(pending.file)
    try pending.publish(isDurable: isDurable)
  }

  /// Runs `body` while no other process does so for this directory, unless the file system has no locks.
  package func withLock(_ body: () throws -> Void) throws {
    let file = try opened()
    while flock(file.descriptor, LOCK_EX) != 0, errno == EINTR {}
    defer { flock(file.descriptor, LOCK_UN) }
    try body()
  }

  /// Opens or creates a file of this user, and locks it until it is closed.
  /// - Returns: `nil` if that fails, or another process holds the lock.
  package func lockedFile(_ name: Digest) -> (file: OpenFile, inode: UInt64)? {
    guard Self.create(directory), let file = OpenFile.opening(path(of: name), O_RDWR | O_CREAT | O_NOFOLLOW),
      let status = file.ownStatus, flock(file.descriptor, LOCK_EX | LOCK_NB) == 0
    else { return nil }
    return (file, UInt64(status.st_ino))
  }

  private func opened() throws(FileError) -> OpenFile {
    let shown = printable(PathText.bytes(directory))
    guard Self.create(directory) else { throw FileError(.io, path: shown, "the directory cannot be created") }
    guard let file = OpenFile.opening(directory, O_RDONLY | O_DIRECTORY) else {
      throw .system("open", path: shown)
    }
    return file
  }

  package static func create(_ directory: String) -> Bool {
    if PathText.exists(directory) { return true }
    let parent = PathText.split(directory).directory
    var status = stat()
    // Under `sudo`, a new directory in another user's home would lock that user out.
    guard parent != directory, create(parent), stat(PathText.cString(parent), &status) == 0,
      status.st_uid == geteuid() || status.st_uid == 0
    else { return false }
    return mkdir(PathText.cString(directory), 0o700) == 0 || errno == EEXIST
  }

  /// Removes all other files.
  package func keep(_ names: [Digest]) {
    guard let tree = try? RootedDirectory(directory: directory) else { return }
    let kept = Set(names.map { Array("\($0)\(suffix)".utf8) })
    for file in (try? tree.names(in: [])) ?? [] where !kept.contains(file) {
      tree.root.removeEntry(file)
    }
  }

  /// Removes the least recently used files beyond the limits, and those that have not been used for 30 days.
  package func prune(keepingFiles maximumFiles: Int, bytes maximumBytes: Int) {
    guard let tree = try? RootedDirectory(directory: directory),
      let names = try? tree.names(in: [])
    else { return }
    let files = names.filter { $0.dropFirst(2 * Digest.byteCount).elementsEqual(suffix.utf8) }
      .compactMap { name in (try? tree.status(of: name)).map { (name: name, status: $0) } }
      .sorted { $0.status.st_mtim.tv_sec > $1.status.st_mtim.tv_sec }
    var bytes = 0
    for (rank, file) in files.enumerated() {
      bytes += Int(file.status.st_size)
      let isIdle = file.status.st_mtim.tv_sec < time(nil) - 30 * 86400
      guard isIdle || rank >= maximumFiles || bytes > maximumBytes else { continue }
      tree.root.removeEntry(file.name)
    }
  }
}
