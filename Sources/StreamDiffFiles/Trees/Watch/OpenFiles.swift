import CLinux
import Glibc
import StreamDiffCore

/// A file of a source whose writer has not finished it.
struct UnfinishedFile: Error, Sendable {
  /// A file that stays open counts as finished once it has not changed for this long.
  static let idleTime = Duration.seconds(60)

  private enum Verdict: Equatable {
    case finished, open
    /// The file counts as finished once it has been unchanged for this time.
    case unknown(owner: uid_t, Duration)
  }

  let path: [UInt8]
  private let verdict: Verdict
  private let location: TreeLocation

  /// Finds a file that is open for writing, or that has been written to since the scan read it. Blocks.
  /// - Parameters:
  ///   - time: in Unix nanoseconds. Files that have not changed since then are left out.
  ///   - trace: what inotify has seen, for a file that cannot be asked.
  init?(
    among entries: some Sequence<DirectoryEntry>, at location: TreeLocation, changedSince time: UInt64,
    trace: ([UInt8]) -> WriterTraces.Trace
  ) {
    guard let tree = try? RootedDirectory(opening: location) else { return nil }
    var verdict = Verdict.open
    let found: DirectoryEntry? = entries.first { entry in
      guard entry.kind == .file, let stamp = entry.stamp, stamp.changed >= time else { return false }
      // In this order, a writer that closes the file meanwhile is seen by one test or the other.
      verdict = Self.verdict(on: entry.path, in: tree, trace)
      if verdict != .finished { return true }
      guard let status = try? tree.status(of: entry.path) else { return false }
      return FileStamp(status).identity == stamp.identity && !stamp.hasSameData(as: status)
    }
    guard let found else { return nil }
    (path, self.verdict, self.location) = (found.path, verdict, location.unpinned)
  }

  /// Why the push waits. Blocks.
  var warning: String {
    guard case .unknown(let owner, let time) = verdict else {
      return
        "\(printable(path)) is open for writing: nothing is published until it is closed. If it is always open, "
        + "--exclude it, or add \(Danger.openFiles.flag)"
    }
    return
      "\(printable(path)) belongs to \(UserName.of(owner)), so this push cannot ask whether it is open for writing, and "
      + "waits until it is closed, or unchanged for \(TimeSpan(time)). Run the push as that user, or with CAP_LEASE"
  }

  /// Blocks.
  func isBeingWritten(trace: ([UInt8]) -> WriterTraces.Trace) -> Bool {
    (try? RootedDirectory(opening: location)).map { Self.verdict(on: path, in: $0, trace) != .finished }
      ?? false
  }

  static var now: UInt64 { UInt64(streamdiff_wall_nanoseconds()) }

  private static func verdict(
    on path: [UInt8], in tree: RootedDirectory, _ trace: ([UInt8]) -> WriterTraces.Trace
  ) -> Verdict {
    guard let file = try? tree.file(path), let status = try? file.status(path: ""),
      case let unchanged = (Double(now) - Double(FileStamp(status).changed)) / 1e9,
      unchanged < idleTime.seconds
    else { return .finished }
    // A network file system refuses a lease for other reasons too.
    let writers = DirectoryWatcher.isShared(file) ? .unknown : file.writers
    if writers == .nobody { return .finished }
    if writers == .somebody { return .open }
    let isForeign = writers == .hidden
    let trace = trace(path)
    if trace == .written { return .open }
    // A copy that preserves times sets them when it has finished.
    let unwritten = max(unchanged, Double(now) / 1e9 - Double(status.st_mtim.tv_sec) - 1)
    let doubt = trace.doubt(isEmpty: status.st_size == 0 && status.st_nlink == 1)
    guard doubt > .zero, unwritten < doubt.seconds else { return .finished }
    return isForeign ? .unknown(owner: status.st_uid, doubt) : trace == .created ? .open : .finished
  }
}

extension UnfinishedFile {
  /// How long a new file must stay unchanged, to reveal a writer that opens it again for each write.
  private static let quietTime = Duration.milliseconds(250)

  /// - Parameter change: the last change of a directory, in Unix nanoseconds.
  static func remainingQuietTime(of source: DirectorySource, after change: UInt64, at now: UInt64) -> Duration
  {
    let newest = max(change, source.content.entries.lazy.compactMap(\.stamp?.changed).max() ?? 0)
    let age = Duration.seconds(max(0, Double(now) - Double(newest)) / 1e9)
    return max(.zero, quietTime - age)
  }

  /// A file for which the kernel does not say whether it is open.
  struct Doubt: Sendable {
    let path: [UInt8]
    /// For how much longer it must stay unchanged.
    let remaining: Duration
  }

  /// Finds a file that a program is still writing, in a source that inotify does not watch.
  /// - Parameter start: when the scan began, in Unix nanoseconds.
  /// - Returns: also the longest doubt about the other files.
  static func find(in source: DirectorySource, scannedFrom start: UInt64) async -> (
    file: UnfinishedFile?, Doubt?
  ) {
    let since = start - min(start, UInt64(idleTime.seconds * 1e9))
    return await FileThreads.run {
      let began = Double(now)
      var longest: Doubt?
      // The trace is asked only for a file that gives no answer.
      let file = source.unfinishedFile(changedSince: since) { path in
        guard let stamp = source.content.entry(path)?.stamp else { return .finished }
        // A copy that preserves times sets them when it has finished.
        let written = min(Double(stamp.changed), Double(stamp.modified) + 1e9)
        let remaining =
          WriterTraces.Trace.none.doubt(isEmpty: false) - .seconds(max(0, began - written) / 1e9)
        if remaining > longest?.remaining ?? .zero { longest = Doubt(path: path, remaining: remaining) }
        return .finished
      }
      return (file, longest)
    }
  }
}

extension OpenFile {
  /// Who has a file open for writing.
  enum Writers {
    case nobody, somebody
    /// Only the file's owner may ask.
    case hidden
    case unknown
  }

  private static let setLease: Int32 = 1024
  private static let setSignal: Int32 = 10

  /// False also if the kernel does not tell. A network file system refuses a lease for other reasons too.
  var isOpenForWriting: Bool { writers == .somebody && !DirectoryWatcher.isShared(self) }

  /// The kernel refuses a read lease exactly while some process has the file open for writing (fcntl(2)).
  var writers: Writers {
    // A writer that opens the file meanwhile breaks the lease. SIGURG, unlike SIGIO, does not end this process.
    guard fcntl(descriptor, Self.setSignal, SIGURG) == 0 else { return .unknown }
    guard fcntl(descriptor, Self.setLease, F_RDLCK) == 0 else {
      return errno == EAGAIN ? .somebody : errno == EACCES ? .hidden : .unknown
    }
    _ = fcntl(descriptor, Self.setLease, F_UNLCK)
    return .nobody
  }
}
