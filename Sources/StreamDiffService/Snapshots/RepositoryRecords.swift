import Logging
import NIOCore
import StreamDiffCore
import StreamDiffStorage
import StreamDiffWire
import Synchronization

/// Keeps a member's `RepositoryLedger` in memory and in a file, so that a restart does not hide a backup that has stopped.
/// The `DatedFile` holds a `streamdiff.v1.RepositoryBackups`.
final class RepositoryRecords: SharedBackups {
  private static let fileName = "repository-backups"
  private static let maximumFileBytes = 64 << 10

  private struct State {
    var ledger = RepositoryLedger()
    /// Whether the ledger has changed since it was last written.
    var isUnsaved = false
    var isSavingLater = false
  }

  private let start = ContinuousClock.now
  private let state = Mutex(State())
  /// Whether the last write failed. The lock is held while the file is written.
  private let hasFailed = Mutex(false)
  private let file: DatedFile
  private let logger: Logger

  init(directory: String, files: any FileSystem, logger: Logger) {
    file = DatedFile(path: directory + "/" + Self.fileName, files: files)
    self.logger = logger
  }

  private var now: Duration { start.duration(to: .now) }

  /// Includes forgotten records.
  var all: [RepositoryBackup] { state.withLock { $0.ledger.records(now: now) } }

  /// Blocks.
  func load() {
    do {
      guard let (content, age) = try file.read(limit: Self.maximumFileBytes) else { return }
      let records = try RepositoryBackups(decoding: content).backups
      state.withLock { _ = $0.ledger.merge(records, at: now - age) }
    } catch {
      logger.warning(
        "the ages of repository backups are unknown until a backup or a member reports them: \(error)")
    }
  }

  func report(_ backup: RepositoryBackup) async throws(GRPCStatus) {
    guard change({ $0.report(backup, now: now, clock: UnixTime.milliseconds) }) else {
      throw GRPCStatus(
        .resourceExhausted,
        "the status lists \(RepositoryLedger.maximumRepositories) repositories, which is the limit: "
          + "remove one with `streamdiff status --forget-repository`")
    }
    await FileThreads.run { self.save() }
  }

  func forget(_ repository: String) async throws(GRPCStatus) {
    guard change({ $0.forget(repository, clock: UnixTime.milliseconds) }) else {
      throw GRPCStatus(
        .notFound, "no backup to \(repository) is known: name a repository as `streamdiff status` shows it")
    }
    await FileThreads.run { self.save() }
  }

  /// Takes another member's records, which are `age` old. Does not block.
  func merge(_ records: [RepositoryBackup], age: Duration) {
    guard change({ $0.merge(records, at: now - age) }),
      !state.withLock({ exchange(&$0.isSavingLater, with: true) })
    else { return }
    Task { await FileThreads.run { self.save() } }
  }

  private func change(_ body: (inout RepositoryLedger) -> Bool) -> Bool {
    state.withLock { state in
      let hasChanged = body(&state.ledger)
      if hasChanged { state.isUnsaved = true }
      return hasChanged
    }
  }

  /// Writes the file unless another call has done so. After a failure, the next change tries again. Blocks.
  private func save() {
    hasFailed.withLock { hasFailed in
      let isUnsaved = state.withLock { state in
        state.isSavingLater = false
        return exchange(&state.isUnsaved, with: false)
      }
      guard isUnsaved else { return }
      do {
        try file.write(RepositoryBackups(all).encode())
        hasFailed = false
      } catch {
        if !hasFailed {
          logger.warning("the ages of repository backups will not survive a restart: \(error)")
        }
        hasFailed = true
      }
    }
  }
}
