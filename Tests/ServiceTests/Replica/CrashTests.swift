import Glibc
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffStorage
import Synchronization
import Testing
@testable import FilesSupport

@Suite struct CrashTests {
  /// Progress of the writer: the last number that was acknowledged.
  private final class Progress: Sendable {
    private let last = Atomic<Int>(-1)
    private let ended = Atomic<Bool>(false)
    var acknowledged: Int { last.load(ordering: .acquiring) }
    func acknowledge(_ number: Int) { last.store(number, ordering: .releasing) }
    var hasEnded: Bool { ended.load(ordering: .acquiring) }
    func end() { ended.store(true, ordering: .releasing) }
  }

  /// Copies a directory's files as a crash would leave them. Files that change meanwhile may be torn.
  private static func image(of source: String, at target: String) throws {
    let files = PosixFileSystem()
    try files.createDirectory(target)
    for name in try files.list(source) {
      let (from, to) = (source + "/" + name, target + "/" + name)
      var status = stat()
      guard lstat(from, &status) == 0 else { continue }
      if status.st_mode & S_IFMT == S_IFDIR {
        try image(of: from, at: to)
      } else if let bytes = try files.readFile(from, limit: 1 << 30) {
        let file = try files.open(to, .replace(.replacedFileCreate))
        try bytes.withUnsafeBytes { try file.write($0, at: 0, .replacedFileWrite) }
      }
    }
  }

  @Test("a copy of the files, taken at any moment, has everything that was acknowledged before")
  func images() async throws {
    let directory = ReplicaDirectory()
    let configuration = ReplicaConfiguration.test(directory)
    let replica = try await Replica.test(configuration)
    let progress = Progress()
    let value = String(repeating: "v", count: 3000)
    try await withThrowingTaskGroup { group in
      // Also if the survivor below cannot be opened: the group waits for its writer.
      defer { progress.end() }
      group.addTask {
        defer { progress.end() }
        var number = 0
        while !progress.hasEnded {
          try await replica.write("key \(number)", value)
          progress.acknowledge(number)
          number += 1
        }
      }
      for round in 0..<6 {
        try await eventually("60 more that are acknowledged") {
          progress.acknowledged >= 60 * (round + 1) || progress.hasEnded
        }
        if progress.hasEnded { break }
        let last = progress.acknowledged
        let copy = "\(directory.path)/image \(round)"
        // The state first: what the log has beyond it is replayed.
        for part in ["state", "format", "wal"] + DataDirectory.formatCompanions {
          let from = configuration.directory + "/" + part
          if part != "state", part != "wal" {
            let bytes = try #require(try PosixFileSystem().readFile(from, limit: 100))
            try PosixFileSystem().replaceFile(copy + "/" + part, with: bytes)
          } else {
            try Self.image(of: from, at: copy + "/" + part)
          }
        }
        let survivor = try await Replica.test(ReplicaConfiguration(directory: copy))
        for number in 0...last { #expect(try survivor.read("key \(number)") == value, "round \(round)") }
        try await survivor.write("after", "the crash")
        try survivor.stop()
      }
      progress.end()
      // Throws the writer's error, if it had one.
      try await group.waitForAll()
    }
    try replica.stop()
  }
}
