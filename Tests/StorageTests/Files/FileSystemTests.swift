import Foundation
import StreamDiffStorage
import Testing

@Suite("Files")
struct FileSystemTests {
  private let directory = TemporaryDirectory()
  private let files = PosixFileSystem()

  @Test("a lock excludes a second holder until it is released")
  func lock() throws {
    let path = directory.path + "/LOCK"
    var held: (any FileLock)? = try files.lock(path)
    do {
      _ = try files.lock(path)
      Issue.record("locked twice")
    } catch { #expect(error.code == .locked && error.path == path) }
    _ = held
    held = nil
    _ = try files.lock(path)
  }

  @Test("a refused lock closes its own descriptor once, and no other")
  func refusedLock() throws {
    let path = directory.path + "/LOCK"
    let held = try files.lock(path)
    let (files, others) = (files, directory.path)
    let refusals = Thread {
      for _ in 0..<5_000 { _ = try? files.lock(path) }
    }
    refusals.start()
    // A descriptor closed twice may by then belong to the directory that this thread has just opened.
    while !refusals.isFinished { #expect(try files.list(others) == ["LOCK"]) }
    withExtendedLifetime(held) {}
  }

  @Test("a gathered write may have empty parts, and more parts than one system call takes")
  func gatheredWrite() throws {
    let path = directory.path + "/gathered"
    let source = (0..<9000).map { UInt8($0 % 251) }
    let ranges = (0..<2500).reversed().map { 3 * $0..<3 * $0 + $0 % 7 }
    let file = try files.open(path, .replace(.packCreate))
    try source.withUnsafeBytes { bytes in
      try file.write(gathering: ranges.map { UnsafeRawBufferPointer(rebasing: bytes[$0]) }, at: 2, .packWrite)
    }
    let expected: [UInt8] = [0, 0] + ranges.flatMap { source[$0] }
    #expect(try files.readFile(path, limit: 1 << 20) == expected)
  }

  @Test("a small file is replaced completely, and read within its limit")
  func replaceFile() throws {
    let path = directory.path + "/format"
    #expect(try files.readFile(path, limit: 10) == nil)
    try files.replaceFile(path, with: Array("1\n".utf8))
    try files.replaceFile(path, with: Array("22\n".utf8))
    #expect(try files.readFile(path, limit: 3) == Array("22\n".utf8))
    #expect(try files.list(directory.path) == ["format"])
    do {
      _ = try files.readFile(path, limit: 2)
      Issue.record("read beyond the limit")
    } catch { #expect(error.code == .tooLarge) }
  }

  @Test("a path that is no regular file is refused with its kind, without waiting")
  func irregular() throws {
    let fifo = directory.path + "/fifo"
    try #require(mkfifo(fifo, 0o600) == 0)
    for (path, kind) in [(fifo, "FIFO"), ("/dev/zero", "device"), (directory.path, "directory")] {
      do {
        _ = try files.readFile(path, limit: 10)
        Issue.record("read \(path)")
      } catch { #expect(error.path == path && error.detail.contains("is a \(kind)"), "\(error)") }
    }
    #expect(throws: StorageError.self) { try files.open(fifo, .replace(.replacedFileCreate)) }
  }

  @Test("a file that is replaced keeps its mode, and links to it stay")
  func permissionsAndLinks() throws {
    let (folder, far) = (directory.path + "/far", directory.path + "/far/file")
    let (link, second) = (directory.path + "/link", directory.path + "/second")
    try #require(mkdir(folder, 0o700) == 0 && symlink("far/file", link) == 0 && symlink(link, second) == 0)
    // The first time, the link's target does not exist.
    for bytes: [UInt8] in [[1], [2, 3]] {
      try files.replaceFile(second, with: bytes)
      #expect(try files.readFile(far, limit: 2) == bytes)
      try #require(chmod(far, 0o600) == 0)
    }
    try files.replaceFile(link, with: [4])
    var status = stat()
    try #require(lstat(far, &status) == 0)
    #expect(status.st_mode & 0o7777 == 0o600)
    for link in [link, second] {
      try #require(lstat(link, &status) == 0)
      #expect(status.st_mode & S_IFMT == S_IFLNK)
    }
    #expect(try files.list(folder) == ["file"])
    try #require(symlink("circle", directory.path + "/circle") == 0)
    #expect(throws: StorageError.self) { try files.replaceFile(directory.path + "/circle", with: []) }
  }

  @Test("errors name the file and have the right code")
  func errors() throws {
    let missing = directory.path + "/none"
    do {
      _ = try files.open(missing, .read)
      Issue.record("opened")
    } catch { #expect(error.code == .notFound && error.path == missing) }
    for path in ["/proc/none/data", "/dev/null/data"] {
      do {
        try files.createDirectory(path)
        Issue.record("created \(path)")
      } catch { #expect(error.code == .unwritable) }
    }
  }

  @Test("directories are created with their parents, and an existing one is no error")
  func directories() throws {
    let path = directory.path + "/a/b//c"
    try files.createDirectory(path)
    try files.createDirectory(path)
    #expect(try files.list(directory.path + "/a") == ["b"])
    #expect(try files.space(at: path).total > 0)
  }
}
