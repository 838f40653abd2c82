import Logging
import StreamDiffCore
package import StreamDiffStorage
import Synchronization

/// Samples the disk's free space on the replica's threads. `refusal` is cheap to read from any thread.
///
/// On a large disk, accepted writes may need 208 MiB plus the size of the state, which counts up to 2.5 GiB. On a disk
/// under 1 GiB, the floor is about a quarter of the disk.
final class DiskSpaceMonitor: Sendable {
  private struct State {
    var floor: DiskSpacePolicy
    var refusal: ReplicaError?
    var accepted = SpaceDemand.newData
    var available = UInt64.max
    var total: UInt64 = 0
    var needed: UInt64 = 0
    var compactionBytes: UInt64 = 0
    /// The free space below which even deletions are refused.
    var deletionFloor: UInt64 = 0
  }

  private let directory: String
  private let queuedBytes: UInt64
  private let unflushedBytes: UInt64
  private let segmentBytes: UInt64
  private let fileSystem: any FileSystem
  private let logger: Logger
  private let state: Mutex<State>
  private let isReadOnly = Atomic<Bool>(false)
  /// Frees space that only a cache takes, before a sample counts as below the floor.
  let reclaim = SharedClosure<@Sendable () -> Void>()

  /// - Parameter limits: bound the owed bytes: a log segment, the queued proposals, and what no flush covers yet.
  init(
    _ directory: String, floor: UInt64?, limits: ReplicaLimits, fileSystem: any FileSystem, logger: Logger
  ) {
    (self.directory, self.fileSystem, self.logger) = (directory, fileSystem, logger)
    segmentBytes = UInt64(limits.segmentBytes)
    queuedBytes = UInt64(limits.queuedProposalBytes)
    unflushedBytes = UInt64(limits.unflushedBytes)
    state = Mutex(State(floor: DiskSpacePolicy(floor)))
  }

  /// Why writes are refused; `nil` while they are accepted.
  var refusal: ReplicaError? {
    guard isReadOnly.load(ordering: .acquiring) else { return nil }
    return state.withLock { $0.refusal }
  }

  /// The greatest demand that the disk accepts now.
  var accepted: SpaceDemand {
    isReadOnly.load(ordering: .acquiring) ? state.withLock { $0.accepted } : .newData
  }

  /// The last sample; `nil` if the file system reports no size.
  var usage: DiskUsage? {
    state.withLock {
      $0.total > 0 ? DiskUsage(total: $0.total, available: $0.available, floor: $0.needed) : nil
    }
  }

  var availableBytes: UInt64 { state.withLock { $0.available } }

  /// The bytes that a compaction may write without making the disk refuse deletions. If it refuses them already, only a
  /// compaction can free it, and may write as much as a flush.
  var rewritableBytes: UInt64 {
    state.withLock {
      $0.available - min($0.available, $0.available >= $0.deletionFloor ? $0.deletionFloor : segmentBytes)
    }
  }

  /// Whether a large disk stays above its floor with so much more garbage.
  func hasRoom(forAnother bytes: UInt64) -> Bool { headroom().available >= max(bytes, 1 << 30) }

  /// The bytes that a flush may write without taking the space of the next log segment.
  var spareBytes: UInt64 { state.withLock { $0.available - min($0.available, segmentBytes) } }

  /// Just below the floor a few segments are still kept: a follower that is a moment behind would otherwise need a repair, when its
  /// own disk is likely to be full too.
  func retention(upTo bytes: UInt64) -> LogRetention {
    let accepted = accepted
    return LogRetention(
      memberBytes: accepted == .newData ? bytes : min(bytes, 3 * segmentBytes),
      hasRoom: accepted >= .replication)
  }

  /// Reads the disk's size and its free space above the floor. The size is 0 if it is unknown.
  func headroom() -> DiskSpace {
    var space = (try? fileSystem.space(at: directory)) ?? DiskSpace(total: 0, available: 0)
    space.available -= min(space.available, state.withLock { $0.needed })
    return space
  }

  /// Keeps this much space free for a compaction, from the next sample on.
  func reserve(forCompaction bytes: UInt64) { state.withLock { $0.compactionBytes = bytes } }

  /// Reads the free space. Call it on a thread that may block.
  func sample() {
    // An error here changes nothing: a failing disk also fails a write.
    guard var space = try? fileSystem.space(at: directory), space.total > 0 else { return }
    let buffer = min(TableSizes(disk: space.total).file, unflushedBytes / 2)
    let compaction = state.withLock { $0.compactionBytes }
    // What accepted writes may still need: in the log, and in the state with its two write buffers.
    let owed = segmentBytes + queuedBytes + max(unflushedBytes, 2 * buffer + compaction)
    var reading = DiskSpacePolicy.Reading(total: space.total, available: space.available, owed: owed)
    if space.available < state.withLock({ $0.floor.needed(reading) }), let reclaim = reclaim.current {
      reclaim()
      space.available = (try? fileSystem.space(at: directory))?.available ?? space.available
      reading.available = space.available
    }
    let (change, reason): (Bool, String) = state.withLock { state in
      let change = state.floor.take(reading)
      state.available = space.available
      state.total = space.total
      state.needed = state.floor.needed(reading)
      state.deletionFloor = segmentBytes + buffer
      state.accepted = state.floor.acceptedDemand(
        reading, reserve: state.deletionFloor, compaction: compaction)
      let remedy = state.accepted >= .deletion ? "; add disk space, delete keys or drop a keyspace" : ""
      // Once it is read-only, the replica waits for an eighth more.
      let wanted = space.available < state.needed ? state.needed : state.needed + state.needed / 8
      let reason =
        "read-only: only \(readable(space.available)) free of \(readable(space.total)) in \(directory); needs "
        + readable(wanted) + remedy
      state.refusal = state.floor.isReadOnly ? ReplicaError(.readOnly, reason) : nil
      isReadOnly.store(state.floor.isReadOnly, ordering: .releasing)
      return (change, reason)
    }
    guard change else { return }
    if refusal != nil {
      logger.warning("\(reason)")
    } else {
      logger.notice("takes writes again: \(readable(space.available)) free in \(directory)")
    }
  }

  func readable(_ bytes: UInt64) -> String {
    let tenths = bytes / (1 << 20) * 10 + bytes % (1 << 20) * 10 / (1 << 20)
    return "\(tenths / 10).\(tenths % 10) MiB"
  }
}

/// A disk's size and free space, and the free space below which new data is refused, in bytes.
package struct DiskUsage: Sendable {
  package let total: UInt64
  package let available: UInt64
  package let floor: UInt64
}

extension SteppedReplica {
  package var diskUsage: DiskUsage? { disk.usage }
  package func diskHeadroom() -> DiskSpace { disk.headroom() }
  package var isBelowDiskFloor: Bool { disk.refusal != nil }

  /// `body` runs whenever a sample finds too little free space, on any thread that may block.
  package func whenDiskIsShort(_ body: (@Sendable () -> Void)?) { disk.reclaim.set(body) }

  /// Reads the free space now, for a repair. Like replication, it may continue just below the floor: it may bring deletions.
  /// - Throws: why nothing that takes space may be written.
  package func checkSpace() throws(ReplicaError) {
    disk.sample()
    if disk.accepted < .replication, let refusal = disk.refusal { throw refusal }
    if let refusal = format.refusal { throw refusal }
  }
}
