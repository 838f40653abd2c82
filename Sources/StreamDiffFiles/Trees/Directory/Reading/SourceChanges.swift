import Glibc
import Synchronization

/// The entries of a directory that changed between its scan and the moment at which a session sent them.
final class SourceChanges: Sendable {

  /// After so many renewals, every change of a file counts against it, so that many busy files cannot exhaust them.
  private static let patientRenewals: Int = 10

  /// When the directory was looked at, on the clock of its files, in Unix nanoseconds.
  let start: UInt64
  /// The paths that this session found changed.
  private let found = Mutex<Set<[UInt8]>>([])
  /// The paths that earlier sessions found changed, and the number of those sessions.
  private let earlier: Set<[UInt8]>
  private let renewals: Int
  /// The paths that several earlier sessions found changed.
  let restless: Set<[UInt8]>

  /// Create it before the scan.
  convenience init() { self.init(earlier: [], restless: [], renewals: 0) }

  private init(earlier: Set<[UInt8]>, restless: Set<[UInt8]>, renewals: Int) {
    self.restless = restless
    (self.earlier, self.renewals) = (earlier, renewals)
    start = UInt64(Duration(onClock: CLOCK_REALTIME_COARSE).nanoseconds)
  }

  var paths: Set<[UInt8]> { found.withLock { $0 } }

  var isPatient: Bool { renewals < Self.patientRenewals }

  func note(_ path: [UInt8]) { found.withLock { _ = $0.insert(path) } }

  /// Returns what the next session is to note its changes in; `nil` where this one found none, or too many did. Call it before
  /// the directory is looked at again.
  func next() -> SourceChanges? {
    let found = found.withLock(\.self)
    guard !found.isEmpty, renewals < PushMachine.maximumRenewals else { return nil }
    return SourceChanges(
      earlier: earlier.union(found), restless: restless.union(earlier.intersection(found)),
      renewals: renewals + 1)
  }

  /// Finds out what has changed. A session stops at the first change that it finds: times tell the others. Blocks.
  /// - Returns: the paths of the entries that must be read again, and of those that are gone or of another kind now.
  func look(at entries: some Sequence<DirectoryEntry>, in tree: RootedDirectory) -> (
    changed: [[UInt8]], gone: [[UInt8]]
  ) {
    var (changed, gone): ([[UInt8]], [[UInt8]]) = ([], [])
    for entry in entries {
      guard let status = try? tree.status(of: entry.path),
        status.st_mode & S_IFMT == entry.attributes?.special?.fileType ?? entry.kind.mode
      else {
        gone.append(entry.path)
        continue
      }
      if entry.kind != .directory, FileStamp(status).changed >= start { changed.append(entry.path) }
    }
    if !isPatient { changed.forEach(note) }
    return (changed, gone)
  }
}

extension DirectoryEntry.Kind {
  /// The type in a file's mode.
  fileprivate var mode: mode_t {
    switch self {
    case .file: S_IFREG
    case .directory: S_IFDIR
    case .link: S_IFLNK
    }
  }
}
