import Glibc
import StreamDiffCore
import Synchronization

/// A name in a directory tree with what its status tells, before the entry is read.
struct FoundEntry {
  /// Relative; a directory's path ends in "/".
  let path: [UInt8]
  var mode: UInt16
  /// Special files count as files.
  let kind: DirectoryEntry.Kind
  let stamp: FileStamp
  /// Only for an archive, and still without extended attributes.
  let attributes: FileAttributes?

  init(_ path: [UInt8], _ status: stat, isArchive: Bool) {
    self.path = path
    stamp = FileStamp(status)
    attributes = isArchive ? FileAttributes(status) : nil
    mode = UInt16(status.st_mode & 0o7777)
    switch status.st_mode & S_IFMT {
    case S_IFDIR: kind = .directory
    case S_IFLNK:
      kind = .link
      mode = DirectoryRecord.linkMode
    default:
      kind = .file
      if !isArchive { mode &= ~DirectoryRecord.setIDBits }
    }
  }

  /// The size of a file; 0 for others.
  var bytes: UInt64 { kind == .file ? stamp.size : 0 }
}

/// What entries of a directory tree hold, as far as they could be read.
final class ScannedFiles: Sendable {
  private struct State {
    /// By index of `found`.
    var entries: [DirectoryEntry?]
    var errors: [Int: FileError] = [:]
  }

  /// A smaller file takes at most a few milliseconds to read and hash.
  private static let largeBytes: UInt64 = 1 << 20

  private let found: [FoundEntry]
  private let written: WrittenFiles
  private let state: Mutex<State>

  private init(_ found: [FoundEntry], _ earlier: CachedScan?) {
    self.found = found
    written = earlier?.written ?? WrittenFiles()
    state = Mutex(
      State(entries: earlier?.knownEntries(among: found) ?? Array(repeating: nil, count: found.count)))
  }

  /// Reads entries, several at a time, and those that change meanwhile again: most writers are done soon.
  static func read(
    _ found: [FoundEntry], in location: TreeLocation, earlier: CachedScan? = nil,
    _ meter: ScanMeter = ScanMeter()
  ) async throws -> ScannedFiles {
    let files = ScannedFiles(found, earlier)
    let unknown = files.state.withLock { state in found.indices.filter { state.entries[$0] == nil } }
    meter.expect(unknown.reduce(0) { $0 + found[$1].bytes })
    // The largest first, so that no thread has a large one left at the end. The others keep their key order, in which
    // parent directories stay open.
    let large = unknown.filter { found[$0].bytes >= largeBytes }.sorted { found[$0].bytes > found[$1].bytes }
    try await files.read(large + unknown.filter { found[$0].bytes < largeBytes }, in: location, meter)
    for pause in pausesWhileChanging {
      let changing = files.changing
      guard !changing.isEmpty else { break }
      try await Task.sleep(for: pause)
      try await files.read(changing, in: location, nil)
    }
    return files
  }

  /// - Parameter order: indices of `found`.
  private func read(_ order: [Int], in location: TreeLocation, _ meter: ScanMeter?) async throws {
    let turns = Turns(order)
    try await withThrowingTaskGroup(of: Void.self) { group in
      for _ in 0..<FileThreads.count {
        group.addTask {
          try await FileThreads.run { [self] () throws(FileError) in
            defer { turns.end() }  // after an error the other threads stop, too
            var reader = FileReader(try RootedDirectory(opening: location))
            while let index = turns.next() {
              try read(index, with: &reader)
              meter?.advance(found[index].bytes)
            }
          }
        }
      }
      try await group.waitForAll()
    }
  }

  private func read(_ index: Int, with reader: inout FileReader) throws(FileError) {
    do throws(FileError) {
      let entry = try reader.read(found[index], written: written)
      state.withLock { ($0.entries[index], $0.errors[index]) = (entry, nil) }
    } catch {
      guard error.concernsOneSource else { throw error }
      state.withLock { $0.errors[index] = error }
    }
  }

  private var changing: [Int] {
    state.withLock { $0.errors.filter { $0.value.code == .changed }.map(\.key) }
  }

  /// In the order of `found`.
  var entries: [DirectoryEntry] { state.withLock { $0.entries.compactMap(\.self) } }
  var unread: [UnreadEntry] {
    state.withLock { $0.errors.map { UnreadEntry(path: found[$0.key].path, error: $0.value) } }
  }
}

/// Hands out the elements of a list, each once, to several threads.
private final class Turns: Sendable {
  private let all: [Int]
  private let taken = Atomic<Int>(0)

  init(_ all: [Int]) { self.all = all }

  func next() -> Int? {
    let turn = taken.wrappingAdd(1, ordering: .relaxed).oldValue
    return turn < all.count ? all[turn] : nil
  }

  /// Leaves the rest.
  func end() { taken.store(all.count, ordering: .relaxed) }
}

extension FileError {
  /// Errors that say nothing about the file at hand: no other could be read either.
  private static let generalErrors: Set<Int32> = [EMFILE, ENFILE, ENOMEM, ENODEV, ENOTCONN, ETIMEDOUT]

  /// Whether the error concerns only the entry that was read.
  var concernsOneSource: Bool { !Self.generalErrors.contains(errorNumber) }
}
