import Glibc
import Synchronization

/// The entries of a directory that changed between its scan and the moment at which a session sent them.
final class SourceChanges: Sendable {
  /// Each costs another session.
  private static let maximumRenewals = PushMachine.maximumRenewals

  /// When the directory was looked at, on the clock of its files.
  private let start: timespec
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
    var now = timespec()
    clock_gettime(CLOCK_REALTIME_COARSE, &now)
    start = now
  }

  var paths: Set<[UInt8]> { found.withLock { $0 } }

  func note(_ path: [UInt8]) { found.withLock { _ = $0.insert(path) } }

  /// Returns what the next session is to note its changes in; `nil` where this one found none, or too many did. Call it before
  /// the directory is looked at again.
  func next() -> SourceChanges? {
    let found = found.withLock(\.self)
    guard !found.isEmpty, renewals < Self.maximumRenewals else { return nil }
    return SourceChanges(
      earlier: earlier.union(found), restless: restless.union(earlier.intersection(found)),
      renewals: renewals + 1)
  }

  /// Finds out what has changed. A session stops at the first change that it finds: times tell the others.
  ///
  /// - Returns: `changed` has to be read again. `lost` is gone or of another kind now, or was found changed twice.
  func look(
    at entries: [DirectoryEntry], in location: TreeLocation
  ) throws(FileError) -> (unchanged: [DirectoryEntry], changed: [FoundEntry], lost: [UnreadEntry]) {
    let tree = try RootedDirectory(opening: location)
    let found = found.withLock(\.self)
    var (unchanged, changed, lost): ([DirectoryEntry], [FoundEntry], [UnreadEntry]) = ([], [], [])
    for entry in entries {
      do throws(FileError) {
        let status = try tree.status(of: entry.path)
        let isFound = found.contains(entry.path)
        guard status.st_mode & S_IFMT == entry.attributes?.special?.fileType ?? entry.kind.mode,
          !(isFound && earlier.contains(entry.path))
        else {
          throw tree.changed(entry.path)
        }
        let isOld = (status.st_ctim.tv_sec, status.st_ctim.tv_nsec) < (start.tv_sec, start.tv_nsec)
        if entry.kind == .directory || isOld && !isFound {
          unchanged.append(entry)
        } else {
          changed.append(FoundEntry(entry.path, status, isArchive: entry.attributes != nil))
        }
      } catch {
        guard error.concernsOneSource, !entry.path.isEmpty else { throw error }
        lost.append(UnreadEntry(path: entry.path, error: error))
      }
    }
    return (unchanged, changed, lost)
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
