package import Glibc
import StreamDiffCore
import Synchronization

/// A name in a directory tree with what its status tells, before the entry is read.
package struct FoundEntry {
  /// Relative; a directory's path ends in "/".
  package let path: [UInt8]
  package var mode: UInt16
  /// Special files count as files.
  package let kind: DirectoryEntry.Kind
  package let stamp: FileStamp
  /// Only for an archive, and still without extended attributes.
  let attributes: FileAttributes?
  /// `false` if the walk has had this directory open, and has found no ACL.
  var mayHaveAccessList: Bool = true

  package init(_ path: [UInt8], _ status: stat, isArchive: Bool) {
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
  package var bytes: UInt64 { kind == .file ? stamp.size : 0 }
}

/// What entries of a directory tree hold, as far as they could be read.
package final class ScannedFiles: Sendable {
  private struct State {
    /// By index of `found`.
    var entries: [DirectoryEntry?]
    var errors: [Int: FileError] = [:]
    /// Bytes of incomplete files that the meter has counted.
    var counted: [Int: UInt64] = [:]
  }

  let found: [FoundEntry]
  private let written: WrittenFiles
  private let state: AsyncCondition<State>
  /// The size of the files that no earlier scan knows.
  let bytesToRead: UInt64
  /// The bytes of the files, for a session that requests them.
  let blocks: ScanBlocks = ScanBlocks()

  private init(_ found: [FoundEntry], _ earlier: CachedScan?) {
    let known = earlier?.knownEntries(among: found) ?? Array(repeating: nil, count: found.count)
    written = earlier?.written ?? WrittenFiles()
    self.found = found
    state = AsyncCondition(State(entries: known))
    bytesToRead = found.indices.reduce(0) { $0 + (known[$1] == nil ? found[$1].bytes : 0) }
  }

  /// Reads entries in key order, several at a time, and those that change meanwhile again: most writers are done soon.
  /// - Parameter willRead: receives the result while it is still incomplete.
  package static func read(
    _ found: [FoundEntry], in location: TreeLocation, earlier: CachedScan? = nil,
    _ meter: ScanMeter = ScanMeter(), willRead: (ScannedFiles) -> Void = { _ in }
  ) async throws -> ScannedFiles {
    let files = ScannedFiles(found, earlier)
    meter.expect(files.bytesToRead)
    willRead(files)
    try await files.readBlocks(in: location, meter)
    let unknown = files.state.withLock { state in found.indices.filter { state.entries[$0] == nil } }
    try await files.read(unknown, in: location, meter)
    for pause in pausesWhileChanging {
      let changing = files.changing
      guard !changing.isEmpty else { break }
      try await Task.sleep(for: pause)
      try await files.read(changing, in: location, nil)
    }
    return files
  }

  /// Reads entries for as long as a session takes their bytes.
  private func readBlocks(in location: TreeLocation, _ meter: ScanMeter) async throws {
    // A tree with cached files has probably been pushed before, so its scan does not wait for the server.
    guard blocks.isRequested, bytesToRead == found.reduce(0, { $0 + $1.bytes }), await blocks.waitForSession()
    else { return blocks.close() }
    let scan: BlockScan = BlockScan(found: found, location: location, blocks: blocks) {
      self.store($0, meter)
    } advance: { index, bytes in
      self.count(bytes, of: index, in: meter)
    }
    try await scan.run()
  }

  /// Counts a part of a file that is still being read. A file that is read twice counts once.
  private func count(_ bytes: UInt64, of index: Int, in meter: ScanMeter?) {
    let added = state.withLock { state in
      let added = min(bytes, found[index].bytes - state.counted[index, default: 0])
      state.counted[index, default: 0] += added
      return added
    }
    meter?.advance(added)
  }

  /// Each thread takes files of its own. When none is left, it helps with the large ones that others still read.
  /// - Parameter order: indices of `found`.
  private func read(_ order: [Int], in location: TreeLocation, _ meter: ScanMeter?) async throws {
    let turns = Turns(order)
    let large = Dictionary(
      uniqueKeysWithValues: order.filter { found[$0].bytes > PieceHasher.capacity }.map { index in
        (index, LargeFile(found[index]) { self.count($0, of: index, in: meter) })
      })
    let indices = Dictionary(large.keys.map { (found[$0].stamp, $0) }) { first, _ in first }
    var counting = written
    counting.advance = { stamp, bytes in
      if let index = indices[stamp] { self.count(bytes, of: index, in: meter) }
    }
    try await withThrowingTaskGroup(of: Void.self) { [written = counting] group in
      for _ in 0..<FileThreads.count {
        group.addTask {
          try await FileThreads.run { [self, written] () throws(FileError) in
            defer { turns.end() }  // after an error the other threads stop, too
            var worker = ScanWorker(try RootedDirectory(opening: location), written: written) {
              self.store($0, meter)
            }
            while let index = turns.next() {
              if let file = large[index] {
                try worker.scan(file, index: index)
              } else {
                try worker.scan(found[index], index: index)
              }
            }
            worker.flush()
            for index in turns.taken {
              if let file = large[index] { try worker.scan(file, index: index) }
            }
          }
        }
      }
      try await group.waitForAll()
    }
  }

  private func store(_ outcomes: [ScanWorker.Outcome], _ meter: ScanMeter?) {
    let bytes: UInt64 = state.update { state in
      var bytes: UInt64 = 0
      for (index, outcome) in outcomes {
        bytes += found[index].bytes - min(found[index].bytes, state.counted.removeValue(forKey: index) ?? 0)
        switch outcome {
        case .success(let entry): (state.entries[index], state.errors[index]) = (entry, nil)
        case .failure(let error): state.errors[index] = error
        }
      }
      return bytes
    }
    meter?.advance(bytes)
  }

  /// The number of entries, read or not.
  var count: Int { found.count }

  /// Waits until the entry at `index` is read.
  /// - Returns: that entry and the next ones, up to the first that is not read.
  func entries(from index: Int, limit: Int) async throws -> [DirectoryEntry] {
    try await state.waitUnlessCancelled { state in
      guard state.entries[index] != nil else { return nil }
      return state.entries[index...].prefix(limit).prefix { $0 != nil }.compactMap(\.self)
    }
  }

  /// - Returns: `nil` unless the entry is read. The found entries must be in key order.
  func entry(_ path: [UInt8]) -> DirectoryEntry? {
    let index = found.partitioningIndex { !KeyOrder.precedes($0.path, path) }
    guard index < found.count, found[index].path == path else { return nil }
    return state.withLock { $0.entries[index] }
  }

  private var changing: [Int] {
    state.withLock { $0.errors.filter { $0.value.code == .changed }.map(\.key) }
  }

  /// In the order of `found`.
  package var entries: [DirectoryEntry] { state.withLock { $0.entries.compactMap(\.self) } }
  package var unread: [UnreadEntry] {
    state.withLock { $0.errors.map { UnreadEntry(path: found[$0.key].path, error: $0.value) } }
  }
}

/// Hands out the elements of a list, each once, to several threads.
private final class Turns: Sendable {
  private let all: [Int]
  private let count = Atomic<Int>(0)
  private let isOver = Atomic(false)

  init(_ all: [Int]) { self.all = all }

  func next() -> Int? {
    guard !isOver.load(ordering: .relaxed) else { return nil }
    let turn = count.wrappingAdd(1, ordering: .relaxed).oldValue
    return turn < all.count ? all[turn] : nil
  }

  /// The elements that are handed out.
  var taken: ArraySlice<Int> { all.prefix(count.load(ordering: .relaxed)) }

  /// Leaves the rest.
  func end() { isOver.store(true, ordering: .relaxed) }
}

extension FileError {
  /// Errors that say nothing about the file at hand: no other could be read either.
  private static let generalErrors: Set<Int32> = [EMFILE, ENFILE, ENOMEM, ENODEV, ENOTCONN, ETIMEDOUT]

  /// Whether the error concerns only the entry that was read.
  var concernsOneSource: Bool { !isExposure && !Self.generalErrors.contains(errorNumber) }
}
