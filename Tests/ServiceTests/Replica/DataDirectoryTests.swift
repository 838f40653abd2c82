import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffStorage
import Testing

@Suite struct DataDirectoryTests {
  private let files = PosixFileSystem()

  @Test("a second replica on a directory is refused with the name of the lock file")
  func locked() async throws {
    let directory = ReplicaDirectory()
    let replica = try await Replica.test(.test(directory))
    let error = await #expect(throws: StorageError.self) { try await Replica.test(.test(directory)) }
    #expect(error?.code == .locked)
    #expect(error?.path == directory.path + "/data/LOCK")
    try replica.stop()
  }

  @Test("a newer or damaged format is refused with the name of its file")
  func format() async throws {
    for (text, code) in [
      ("streamdiff data 13\n", StorageError.Code.newerFormat), ("streamdiff data 0\n", .damaged),
      ("streamdiff data 1", .damaged), ("something else", .damaged), ("", .damaged),
    ] {
      let directory = ReplicaDirectory()
      try files.replaceFile(directory.path + "/format", with: Array(text.utf8))
      let error = await #expect(throws: StorageError.self) {
        try await Replica.test(ReplicaConfiguration(directory: directory.path))
      }
      #expect(error?.code == code, "\(text)")
      #expect(error?.path == directory.path + "/format")
    }
  }

  @Test("a directory with foreign files is refused and not changed")
  func foreign() async throws {
    let directory = ReplicaDirectory()
    try files.replaceFile(directory.path + "/letter.txt", with: Array("dear".utf8))
    let error = await #expect(throws: StorageError.self) {
      try await Replica.test(ReplicaConfiguration(directory: directory.path))
    }
    #expect(error?.code == .foreign)
    #expect(error?.description.contains("letter.txt") == true)
    #expect(try files.list(directory.path).sorted() == ["letter.txt"])
  }

  @Test("a new directory may hold the operator's tunables")
  func prepared() async throws {
    let directory = ReplicaDirectory()
    let configuration = ReplicaConfiguration.test(directory)
    try files.createDirectory(configuration.directory)
    try files.replaceFile(configuration.directory + "/tunables.conf", with: Array("growth = 2\n".utf8))
    try await Replica.test(configuration).stop()
    #expect(try files.list(configuration.directory).contains("tunables.conf"))
    // With other files it is refused.
    let other = ReplicaDirectory()
    for name in ["letter.txt", "tunables.conf"] { try files.replaceFile("\(other.path)/\(name)", with: []) }
    let error = await #expect(throws: StorageError.self) {
      try await Replica.test(ReplicaConfiguration(directory: other.path))
    }
    #expect(error?.code == .foreign && error?.description.contains("letter.txt") == true)
  }

  @Test("`serve` and `check` refuse a foreign directory with the same message")
  func foreignToCheck() async throws {
    let directory = ReplicaDirectory()
    try files.replaceFile(directory.path + "/letter.txt", with: Array("dear".utf8))
    let served = await #expect(throws: StorageError.self) {
      try await Replica.test(ReplicaConfiguration(directory: directory.path))
    }
    let checked = await #expect(throws: ClientFailure.self) { try await DirectoryCheck.run(directory.path) }
    #expect(checked?.kind == .refused)
    #expect(checked?.detail == served?.description)
  }

  @Test("a data directory without its format file is damaged")
  func noFormat() async throws {
    let directory = ReplicaDirectory()
    let configuration = ReplicaConfiguration.test(directory)
    try await Replica.test(configuration).stop()
    try files.remove(configuration.directory + "/format", .spareLeftover)
    let error = await #expect(throws: StorageError.self) { try await Replica.test(configuration) }
    #expect(error?.code == .damaged)
    #expect(error?.path == configuration.directory + "/format")
  }

  @Test("a missing state directory is not created unless the log has everything")
  func stateIsGone() throws {
    let bounds = LogBounds(logBegins: LogIndex(2)) { _ in }
    let directory = ReplicaDirectory()
    let error = #expect(throws: StorageError.self) {
      try StateStore.open(directory.path + "/state", for: bounds)
    }
    #expect(error?.code == .damaged)
    #expect(try files.list(directory.path) == [])
  }

  @Test("a path that cannot be a directory is named")
  func unwritable() async throws {
    let directory = ReplicaDirectory()
    try files.replaceFile(directory.path + "/file", with: [1])
    for path in [directory.path + "/file", directory.path + "/file/data", "/proc/streamdiff"] {
      let error = await #expect(throws: StorageError.self) {
        try await Replica.test(ReplicaConfiguration(directory: path))
      }
      #expect(error?.code == .unwritable, "\(path)")
      #expect(error?.path != nil)
    }
  }

  @Test("a log that lacks entries that the state needs is refused")
  func logIsGone() async throws {
    let directory = ReplicaDirectory()
    let configuration = ReplicaConfiguration.test(directory)
    let replica = try await Replica.test(configuration)
    try await replica.write("key", "value")
    try replica.stop()
    let wal = configuration.directory + "/wal"
    for name in try files.list(wal) { try files.remove(wal + "/" + name, .spareLeftover) }
    let error = await #expect(throws: StorageError.self) { try await Replica.test(configuration) }
    #expect(error?.code == .damaged)
    #expect(error?.path == wal)
  }
}
