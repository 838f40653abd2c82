import StreamDiffCore
import StreamDiffStorage

/// Looks after the disk: flushes the state, so that the log can be dropped, and reads the free space once a second.
final class FlushWorker {
  private struct Content: Sendable {
    var unflushedBytes = 0
    var hasReplayed = false
    var allowsCompaction = false
    var isClosed = false
  }

  private enum Work: Sendable {
    case flush
    case finished
  }

  private static let samplePeriod = Duration.seconds(1)

  private let store: StateStore
  private let node: NodeInbox
  private let threshold: Int
  private let status: ReplicaStatus
  private let disk: DiskSpaceMonitor
  private let mailbox: Mailbox<Content>
  private var nextSample: Duration?
  private var canFlush = true
  /// Whether a flush is due and waits for disk space.
  private var isPostponed = false
  /// When to let the engine rewrite files; `nil` before the log was replayed.
  private var compactionTime: Duration?

  /// - Parameter threshold: logged bytes that the state's files may lack. Entries replayed at the start count too,
  ///   since they are applied again.
  init(
    store: StateStore, node: NodeInbox, threshold: Int, disk: DiskSpaceMonitor, status: ReplicaStatus,
    call: @escaping @Sendable () -> Void
  ) {
    (self.store, self.node, self.disk, self.status) = (store, node, disk, status)
    // The engine flushes a full buffer even to a full disk. This worker checks the space, so it has to come first.
    self.threshold = min(threshold, (StateFiles(of: store)?.reducedBufferBytes ?? .max) / 2)
    mailbox = Mailbox(Content(), call: call)
  }

  /// Counts entries of that many bytes that were committed to the state.
  func applied(bytes: Int) {
    mailbox.add(isWork: { [threshold] in $0.unflushedBytes >= threshold }) { $0.unflushedBytes += bytes }
  }

  /// Reads the free space, on the caller's thread, after entries have copied old values. The log samples it by the size
  /// of the entries, which is small, and this worker may be busy with a flush.
  func copied(bytes: Int) { if bytes >= VersionLimits.copiedBytes / 2 { disk.sample() } }

  /// Makes a flush due now.
  func hurry() { mailbox.add { [threshold] in $0.unflushedBytes = max($0.unflushedBytes, threshold) } }

  /// The state has all that the log had at the start. The engine may rewrite its files from now on: damaged ones stop its writes, and
  /// acknowledged entries must be in the state by then.
  func replayed() { mailbox.add(isWork: { _ in false }) { $0.hasReplayed = true } }

  var hasReplayed: Bool { mailbox.withLock(\.hasReplayed) }

  /// Whether the start is over, so that files may be rewritten.
  var allowsCompaction: Bool { mailbox.withLock(\.allowsCompaction) }

  func close() { mailbox.add { $0.isClosed = true } }

  func step(now: Duration) -> Step {
    let work: Work? = mailbox.take { [threshold] content in
      if content.isClosed { return .finished }
      guard content.unflushedBytes >= threshold else { return nil }
      content.unflushedBytes = 0
      return .flush
    }
    switch work {
    case .finished: return .ended
    case .flush:
      flush()
      return .again
    case nil:
      if now >= nextSample ?? now {
        disk.reserve(forCompaction: StateFiles(of: store)?.compactionReserve ?? 0)
        disk.sample()
        checkState()
        if isPostponed { flush() }
        if hasReplayed { controlCompaction(now) }
        nextSample = now + Self.samplePeriod
      }
      return .idle(until: nextSample)
    }
  }

  /// A member of a group knows a little after its start whether a copy of another one's state takes the place of its own. Then nothing is
  /// rewritten.
  private func controlCompaction(_ now: Duration) {
    let due = compactionTime ?? now + Self.samplePeriod
    compactionTime = due
    guard now >= due, status.halt == nil, status.withdrawal == nil else { return }
    mailbox.add(isWork: { _ in false }) { $0.allowsCompaction = true }
    do throws(StorageError) {
      // A compaction that runs out of space would take the log's with it.
      if let files = StateFiles(of: store), files.tableBytes > disk.spareBytes,
        files.nextCompactionBytes > disk.spareBytes
      {
        try files.pauseBackgroundCompaction()
      } else {
        try store.startCompaction()
      }
    } catch {
      // The setting takes effect even if the engine cannot record it.
      if error.code != .noSpace { status.halt("the state cannot be compacted", error) }
    }
  }

  /// Finds out that the state cannot be written before a write does, so that `status` reports it.
  private func checkState() {
    guard status.halt == nil else { return }
    do throws(StorageError) {
      try store.checkWritable()
    } catch  where error.code != .closed {
      status.halt("the state cannot be written", error)
    } catch {}
  }

  /// A failed flush is final.
  private func flush() {
    // With a damaged table, replayed entries stay in memory.
    guard canFlush, store.damagedTable == nil else { return }
    if let files = StateFiles(of: store) {
      disk.sample()
      isPostponed = files.bufferedBytes > disk.availableBytes
      if isPostponed { return }
    }
    do throws(StorageError) {
      // The covered index is read before the flush begins.
      let covered = try store.flush()
      status.counters.flushes.add(1)
      // A halted state can only be repaired from the log, which is therefore kept.
      if status.halt == nil { node.flushed(through: covered) }
    } catch {
      canFlush = false
      status.halt("the state cannot be flushed", error)
    }
  }
}
