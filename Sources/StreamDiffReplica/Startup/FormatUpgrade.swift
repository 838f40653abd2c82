import Logging
import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// Raises a replica's directory, and then its state, to the newest format. It rewrites no data.
///
/// On a full disk the replica starts in the format that it has. Until a retry succeeds, it logs no feature level, takes no copy of
/// a state, and stores pieces as that format permits.
final class FormatUpgrade: Sendable {
  private struct Postponement: Sendable {
    var cause: StorageError
    var nextAttempt: Duration
  }

  private static let retryInterval: Duration = .seconds(1)

  private let path: String
  private let store: StateStore
  private let fileSystem: any FileSystem
  private let logger: Logger
  private let postponement = Mutex<Postponement?>(nil)

  /// Makes the first attempt. Call it after everything that may refuse the directory, so that a refusal leaves the format alone.
  /// - Throws: any error but that of a full disk.
  init(
    of directory: DataDirectory, _ store: StateStore, _ fileSystem: any FileSystem, logger: Logger,
    now: Duration
  ) throws(StorageError) {
    (path, self.store, self.fileSystem, self.logger) = (directory.path, store, fileSystem, logger)
    do throws(StorageError) {
      try raise()
    } catch  where error.code == .noSpace {
      logger.warning("\(goal), and will try again every second: \(error)")
      postpone(because: error, now: now)
    }
  }

  var isComplete: Bool { postponement.withLock { $0 == nil } }

  /// The error for a request that needs that format; `nil` once the directory has it.
  var refusal: ReplicaError? {
    postponement.withLock { $0 }.map { ReplicaError(.readOnly, "read-only: \(goal): \($0.cause)") }
  }

  /// When to call `retry`; `nil` if the upgrade is complete.
  var nextAttempt: Duration? { postponement.withLock { $0?.nextAttempt } }

  /// Makes another attempt if one is due. Only the log's thread may call it.
  func retry(now: Duration) {
    guard let nextAttempt, now >= nextAttempt else { return }
    do throws(StorageError) {
      try raise()
      postponement.withLock { $0 = nil }
    } catch {
      postpone(because: error, now: now)
    }
  }

  private var goal: String { "cannot raise \(path) to data format \(DataDirectory.newestFormat) yet" }

  private func raise() throws(StorageError) {
    if let former = try DataDirectory.raiseFormat(of: path, fileSystem) {
      logger.notice("raised \(path) from data format \(former) to \(DataDirectory.newestFormat)")
    }
    try store.raiseFormat()
  }

  private func postpone(because cause: StorageError, now: Duration) {
    postponement.withLock { $0 = Postponement(cause: cause, nextAttempt: now + Self.retryInterval) }
  }
}
