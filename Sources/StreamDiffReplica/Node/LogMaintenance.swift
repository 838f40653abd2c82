import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// Manages the log's disk space for the node: trims the log, prepares spare segments and samples the free space.
struct LogMaintenance {
  /// Bytes logged between two samples of the free space: small against any `diskFloor`.
  private static let sampleBytes = 1 << 20
  /// Idle time before spares are prepared, so that they do not share the disk with writes.
  private static let sparePause = Duration.seconds(1)
  /// Time after a start by which spares are prepared in any case: those of the previous process must be checked.
  private static let longestSparePause = Duration.seconds(10)

  private let log: WriteAheadLog
  private let holds: LogHolds
  private let history: LogHistory
  private let disk: DiskSpaceMonitor
  private let status: ReplicaStatus
  /// The last entry that a flush of the state covers.
  private var flushed = LogIndex.zero
  /// The last entry before the watch history, as of the last flush.
  private var expired = LogIndex.zero
  private var unsampledBytes = 0
  private var isEndOfPacksDue: Bool = false
  /// When spares are due, unless the log is written before; `nil` once they are prepared.
  private(set) var spareTime: Duration?
  private var latestSpareTime: Duration

  init(
    of log: WriteAheadLog, holds: LogHolds, history: LogHistory, disk: DiskSpaceMonitor,
    status: ReplicaStatus, now: Duration
  ) {
    self.log = log
    self.holds = holds
    self.history = history
    self.disk = disk
    self.status = status
    spareTime = now + Self.sparePause
    latestSpareTime = now + Self.longestSparePause
  }

  /// Drops the entries that no restart, member, watcher or hold needs.
  mutating func trim(flushed index: LogIndex?, _ raft: borrowing RaftCore, _ members: MemberFeed?) throws {
    guard status.halt == nil else { return }
    // What members need changes without a flush.
    guard index != nil || members != nil && flushed > log.firstIndex else { return }
    flushed = max(flushed, index ?? .zero)
    var shared = holds.oldest
    if members != nil { shared = min(raft.sharedLog, shared ?? .maximum) }
    let retention = disk.retention(upTo: status.keptLogBytes)
    var last = retention.droppable(flushed: flushed, shared: shared, retained: log.retainedBytes)
    if index != nil { expired = history.lastExpired(in: log, memberBytes: status.keptLogBytes) }
    if disk.accepted == .newData { last = min(last, expired) }
    if let first = members?.firstRead { last = min(last, LogIndex(first.rawValue - 1)) }
    try log.drop(through: last)
    if let members { members.write(log.takeMaps(through: flushed)) }
  }

  /// Ends the log's packs, as soon as the new segment leaves room for a flush.
  /// - Returns: whether it did.
  mutating func endPacks(isRequested: Bool) throws(StorageError) -> Bool {
    guard isRequested || isEndOfPacksDue else { return false }
    if isRequested { disk.sample() }
    isEndOfPacksDue = disk.spareBytes < 2 * log.bytesToEndPacks
    if !isEndOfPacksDue { try log.endPacks() }
    return !isEndOfPacksDue
  }

  func answerWatchers() { history.answerRequests(from: log) }

  /// Counts one write and sync of the log.
  mutating func wrote(_ ready: Ready) {
    let bytes = ready.entries.reduce(0) { $0 + $1.encoded.count }
    status.counters.syncs.add(1)
    if ready.truncateFrom != nil { status.counters.truncations.add(1) }
    status.counters.loggedBytes.add(bytes)
    unsampledBytes += bytes
    guard unsampledBytes >= Self.sampleBytes else { return }
    unsampledBytes = 0
    disk.sample()
  }

  /// Prepares spare segments if they are due. A write postpones them.
  mutating func prepareSpares(afterWrite: Bool, now: Duration) {
    if afterWrite { spareTime = min(now + Self.sparePause, latestSpareTime) }
    guard let due = spareTime, now >= due else { return }
    log.prepareSpares()
    spareTime = nil
    latestSpareTime = .seconds(Int64.max)
  }
}

/// The log entries that work outside Raft still needs. `LogRetention` limits the disk space that they take.
final class LogHolds: Sendable {
  enum Holder: Hashable, Sendable {
    case repair
    case watch(UInt64)
  }

  private let holds = Mutex<[Holder: LogIndex]>([:])

  /// Keeps the entries after `index`; `nil` releases the hold.
  func keep(after index: LogIndex?, for holder: Holder) { holds.withLock { $0[holder] = index } }

  /// The last entry that no holder needs; `nil` without holds.
  var oldest: LogIndex? { holds.withLock { $0.values.min() } }
}
