import Dispatch
import Synchronization

/// Syncs changes on a thread of its own, so that a pull keeps writing while the disk catches up.
final class BackgroundSync: Sendable {
  /// A serial queue gets its own thread, so a blocked sync takes none from Swift's tasks.
  private let queue = DispatchQueue(label: "streamdiff.sync")
  private let result = Mutex<Result<Void, FileError>?>(nil)

  /// - Parameter path: for the error message.
  init(_ changes: UnsyncedChanges, path: String) {
    queue.async {
      let result = Result { () throws(FileError) in try changes.sync(path: path) }
      self.result.withLock { $0 = result }
    }
  }

  var hasEnded: Bool { result.withLock { $0 != nil } }

  /// Blocks until the changes are durable. Every call throws if the sync has failed.
  func wait() throws(FileError) {
    if !hasEnded { queue.sync {} }
    try result.withLock { $0 }?.get()
  }
}
