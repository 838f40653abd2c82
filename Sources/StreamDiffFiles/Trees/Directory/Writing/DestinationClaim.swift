import Glibc
import Synchronization

/// The lock of a pull that waits for its destination, held across a whole round.
///
/// Such a pull must choose its version under the lock, or it could undo the work of the pull that it has waited for. But
/// only a round can tell what to lock: a missing destination may become a directory or a file. So the first round runs until
/// it needs the lock, and fails there as if another pull had it. The driver then calls `tryLock`, and begins again.
package final class DestinationClaim: Sendable {
  private struct Request {
    let location: TreeLocation
    let isDryRun: Bool
    let opener: DestinationLock.Opener?
  }

  private struct State {
    var request: Request?
    var lock: DestinationLock?
  }

  private let state: Mutex<State> = Mutex(State())
  private let isCreator: Atomic<Bool> = Atomic(false)

  /// Whether an earlier round has created the destination, and left it for `tryLock`.
  var hasCreatedDestination: Bool {
    get { isCreator.load(ordering: .relaxed) }
    set { isCreator.store(newValue, ordering: .relaxed) }
  }

  /// Whether a round has failed in `require`, and `tryLock` has not succeeded since.
  var isPending: Bool { state.withLock { $0.request != nil } }

  /// Blocks.
  /// - Parameter location: is pinned.
  /// - Throws: `FileError.locked` unless this claim holds the lock of `location`.
  package func require(_ location: TreeLocation, isDryRun: Bool, opener: DestinationLock.Opener?)
    throws(FileError)
  {
    guard state.withLock(\.lock)?.covers(location) != true else { return }
    state.withLock { $0.request = Request(location: location.unpinned, isDryRun: isDryRun, opener: opener) }
    throw .locked(location.shownPath)
  }

  /// Takes the lock that `require` has missed. It opens the path anew, because the holder may replace the directory. Blocks.
  /// - Throws: `FileError.locked` while another pull holds it.
  func tryLock() throws(FileError) {
    guard let request = state.withLock(\.request) else { return }
    do {
      let location = try request.location.pinned()
      let borrowed =
        request.isDryRun || location.file != nil ? nil : BorrowedModes(root: location, access: R_OK)
      defer { borrowed?.restore() }
      let lock = try DestinationLock(location, isDryRun: request.isDryRun, opener: request.opener)
      state.withLock { $0 = State(lock: lock) }
    } catch {
      guard error.errorNumber == ENOENT else { throw error }
      // The next round finds out what to do about a directory that is gone.
      state.withLock { $0.request = nil }
    }
  }

  /// The process that holds the missed lock, if this process can see it. Blocks.
  var holder: pid_t? {
    guard let location = state.withLock(\.request)?.location else { return nil }
    let lockFile = location.file.map { "\(location.path)/\(PathText.string($0.lockName))" }
    return lockFile.flatMap(FileLock.holder) ?? FileLock.holder(of: location.path)
  }

  func release() { state.withLock { $0.lock.take() }?.release() }
}
