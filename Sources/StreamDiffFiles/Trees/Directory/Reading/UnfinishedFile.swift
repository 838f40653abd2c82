import CLinux
import Glibc
import StreamDiffCore

/// A file of a source that its writer may not have finished. This is the one test for `push`, `push --follow` and `publish`.
struct UnfinishedFile: Sendable {
  enum State: Equatable {
    /// The file has changed since it was read.
    case changed
    /// It is open for writing, and has changed within `idleTime`.
    case open
    /// It is open for writing, and has been unchanged for `idleTime`.
    case idle
    /// It was written within `idleTime`, and nothing shows whether it is still open.
    /// - Parameter remaining: how much longer a caller that can wait should watch it.
    case unknown(remaining: Duration)
  }

  static let idleTime: Duration = .seconds(60)

  /// In Unix nanoseconds.
  static var now: UInt64 { UInt64(streamdiff_wall_nanoseconds()) }

  let entry: DirectoryEntry
  let state: State
  /// Set if only this user may ask whether the file is open.
  let owner: uid_t?

  var path: [UInt8] { entry.path }
  /// Whether a writer is known to be at work. Any other file is unfinished only if it is shorter than its former copy.
  var isBeingWritten: Bool { state == .changed || state == .open }
  /// See `State.unknown`; `nil` in any other state.
  var doubt: Duration? { if case .unknown(let remaining) = state { remaining } else { nil } }

  /// Blocks.
  /// - Returns: `nil` for a file that is finished, replaced or gone.
  init?(_ entry: DirectoryEntry, in tree: RootedDirectory, watchedBy watched: WatchedTree?) {
    guard let read = entry.stamp, let file = try? tree.file(entry.path) else { return nil }
    // A network file system refuses a lease for other reasons too.
    let writers = DirectoryWatcher.isShared(file) ? .unknown : file.writers
    let trace =
      writers == .hidden || writers == .unknown ? watched?.trace(of: entry.path) ?? .none : .finished
    // The status comes last, so that a writer that closes the file meanwhile is seen by one test or the other.
    guard let status = try? file.status(path: ""), case let stamp = FileStamp(status),
      stamp.identity == read.identity
    else { return nil }
    let unchanged = Self.age(of: stamp.changed)
    // A copy that preserves times sets them when it has finished.
    let unwritten = max(unchanged, .seconds(Double(Self.now) / 1e9 - Double(status.st_mtim.tv_sec) - 1))
    let doubt = trace.doubt(isEmpty: stamp.size == 0 && stamp.links == 1)
    let isOpen =
      writers == .somebody || trace == .written || writers == .unknown && trace == .created && doubt > .zero
    if isOpen, unchanged < Self.idleTime {
      state = .open
    } else if !read.hasSameData(as: stamp) {
      state = .changed
    } else if isOpen {
      state = .idle
    } else if doubt > .zero, unwritten < Self.idleTime {
      state = .unknown(remaining: max(.zero, doubt - unwritten))
    } else {
      return nil
    }
    self.entry = entry
    owner = writers == .hidden ? status.st_uid : nil
  }

  /// - Parameter time: in Unix nanoseconds.
  static func age(of time: UInt64) -> Duration { .seconds(max(0, Double(now) - Double(time)) / 1e9) }
}

extension DirectorySource {
  /// Tests the files that were open when they were read, and those that have changed recently. Blocks.
  /// - Parameter limit: the most recent files to test, beginning with the newest.
  func unfinishedFiles(limit: Int = .max) -> [UnfinishedFile] {
    let watched = options.cache.watched
    let since = max(
      watched?.checkedUntil ?? 0, start - min(start, UInt64(UnfinishedFile.idleTime.nanoseconds)))
    var open: [DirectoryEntry] = []
    var recent: [(time: UInt64, entry: DirectoryEntry)] = []
    for entry in content.entries where entry.kind == .file && entry.attributes?.special == nil {
      if entry.wasOpenForWriting {
        open.append(entry)
      } else if limit > 0, let time = entry.stamp?.changed, time >= since {
        recent.append((time, entry))
      }
    }
    if recent.count > limit { recent.sort { $0.time > $1.time } }
    guard let tree = try? RootedDirectory(opening: location) else { return [] }
    let newest = recent.prefix(limit).map(\.entry).filter { entry in
      // A cacheable file had no writer when it was read, so a limited test opens it only if it has changed.
      limit == .max || !entry.isCacheable
        || entry.stamp != (try? tree.status(of: entry.path)).map(FileStamp.init)
    }
    let files = (open + newest).compactMap { UnfinishedFile($0, in: tree, watchedBy: watched) }
    let doubtful = files.filter { !$0.entry.wasOpenForWriting }.compactMap(\.entry.stamp?.changed)
    watched?.checkedUntil = min(doubtful.min() ?? .max, recentTime)
    return files
  }

  /// The files that were open for writing when they were read, and are still open or have changed since. Blocks.
  package func openFiles() -> [[UInt8]] { unfinishedFiles(limit: 0).map(\.path) }
}
