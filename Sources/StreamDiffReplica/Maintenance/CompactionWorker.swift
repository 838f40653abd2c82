import Logging
import StreamDiffCore
import StreamDiffStorage

/// Returns the disk space of deleted entries, after large deletions and on request. The engine itself compacts only as new data
/// arrives, which a full disk prevents.
final class CompactionWorker {
  /// Receives why the compaction failed, or `nil`.
  typealias Completion = @Sendable (ReplicaError?) -> Void

  private struct Content: Sendable {
    var requests: [Completion] = []
    var closed: ReplicaError?
  }

  /// Garbage that a compaction can reclaim once no view is older than `sequence`.
  private struct Plan {
    let garbage: [CompactionPolicy.Candidate]
    let sequence: UInt64

    init(_ garbage: [CompactionPolicy.Candidate], _ files: StateFiles) {
      self.garbage = garbage
      sequence = files.sequence
    }
  }

  /// Time between two checks. A plan waits that long too, so that one compaction covers a burst of deletions.
  private static let period = Duration.seconds(2)
  /// The pause after an automatic compaction, as a multiple of its duration. There is none below the disk floor.
  private static let pauseFactor = 3
  /// Requests that may wait. One compaction serves all of them.
  private static let maximumRequests = 64
  /// If more keys expire between two checks, a backlog is being deleted. A compaction would rewrite keys that are about to go.
  private static let massExpiry: UInt64 = 10_000

  private let store: StateStore
  private let node: NodeInbox
  private let flush: FlushWorker
  private let disk: DiskSpaceMonitor
  private let marked: MarkedViews
  private let status: ReplicaStatus
  private let logger: Logger
  private let mailbox: Mailbox<Content>

  private var packs: PackMaintenance
  private var plan: Plan?
  /// While a view holds back the plan: its garbage at the last collection of packs, and the size of the other files.
  private var blocked: (garbage: UInt64, stored: UInt64)?
  /// Called when known damage has ended.
  var onHealed: (() -> Void)?
  private var nextCheck = Duration.zero
  private var pauseEnd = Duration.zero
  /// When the automatic compaction of the previous step began.
  private var lastStart: Duration?
  /// `nil` before the first check.
  private var wasBelowFloor: Bool?
  private var isDamaged = false
  private var hasWarned = false
  private var expiredKeys: UInt64 = 0

  init(
    store: StateStore, logPacks: LogPacks, node: NodeInbox, flush: FlushWorker, disk: DiskSpaceMonitor,
    marked: MarkedViews,
    status: ReplicaStatus, logger: Logger, call: @escaping @Sendable () -> Void
  ) {
    self.store = store
    self.node = node
    self.flush = flush
    self.disk = disk
    self.marked = marked
    self.status = status
    self.logger = logger
    packs = PackMaintenance(store: store, logPacks: logPacks, disk: disk, status: status, logger: logger)
    mailbox = Mailbox(Content(), call: call)
  }

  /// Compacts the whole state.
  func request(_ completion: @escaping Completion) {
    let refusal: ReplicaError? = mailbox.add { content in
      if let closed = content.closed { return closed }
      guard content.requests.count < Self.maximumRequests else {
        return ReplicaError(.overloaded, "\(Self.maximumRequests) compactions are waiting: try again later")
      }
      content.requests.append(completion)
      return nil
    }
    if let refusal { completion(refusal) }
  }

  /// Cancels a running compaction, and refuses further ones.
  func close(_ reason: ReplicaError) {
    mailbox.add { $0.closed = reason }
    StateFiles(of: store)?.cancelCompactions()
  }

  func step(now: Duration) -> Step {
    if let start = lastStart.take() { pauseEnd = now + (now - start) * Self.pauseFactor }
    let content: Content? = mailbox.take { content in
      guard content.closed != nil || !content.requests.isEmpty else { return nil }
      defer { content.requests = [] }
      return content
    }
    if let content {
      let failure = obstacle ?? compactAll(now)
      for completion in content.requests { completion(failure) }
      return content.closed == nil ? .again : .ended
    }
    guard let files = StateFiles(of: store) else { return .idle(until: nil) }
    guard now >= nextCheck else { return .idle(until: nextCheck) }
    nextCheck = now + Self.period
    let hasEnded = (try? store.recheckDamage()) == true
    // Another thread may have been the one to find the end.
    if exchange(&isDamaged, with: !store.knownDamage.isEmpty) && !isDamaged || hasEnded {
      packs.needsSurvey = true
      onHealed?()
    }
    if flush.allowsCompaction, obstacle == nil { check(files, now) }
    return .again
  }

  private var obstacle: ReplicaError? {
    mailbox.withLock(\.closed) ?? status.failure ?? status.withdrawal ?? status.halt
  }

  private func check(_ files: StateFiles, _ now: Duration) {
    let isBelowFloor = disk.refusal != nil
    if wasBelowFloor == nil || isBelowFloor && wasBelowFloor == false {
      findGarbage(files)
      packs.needsSurvey = true
      if isBelowFloor { endPacksOfLog() }
    }
    if packs.waitsForReaders { releaseMarks(now) }
    packs.check()
    wasBelowFloor = isBelowFloor
    let expiredBefore = exchange(&expiredKeys, with: status.counters.expiredKeys.value)
    let isExpiring = expiredKeys - expiredBefore > Self.massExpiry
    guard isBelowFloor || (now >= pauseEnd && !isExpiring) else {
      // If packs waited for the pause too, their garbage would grow with the rate of updates.
      if packs.isSurveyDue { collectPacks(files, now) }
      return
    }
    let latest = Plan(CompactionPolicy(isBelowFloor: isBelowFloor).select(from: candidates(in: files)), files)
    guard let earlier = plan, !latest.garbage.isEmpty else {
      (plan, blocked) = (latest.garbage.isEmpty ? nil : latest, nil)
      if plan != nil { endPacksOfLog() }
      if plan == nil { checkBlobs(files, isBelowFloor: isBelowFloor, now) }
      if plan == nil, packs.isSurveyDue { collectPacks(files, now) }
      return
    }
    releaseMarks(now)
    // Under constant reads some view is always older than the latest plan, but not older than the earlier one.
    guard let due = [latest, earlier].first(where: { !files.hasView(before: $0.sequence) }) else {
      return checkBesideReader(latest, files, isBelowFloor: isBelowFloor, now)
    }
    lastStart = now
    report(compact(due.garbage.map(\.keyspace), files, reclaiming: due.garbage))
  }

  /// The garbage of a directory is mostly in packs, where a compaction of its tables frees nothing. So with room on the disk,
  /// it has to reach half the size of those tables.
  private func candidates(in files: StateFiles) -> [CompactionPolicy.Candidate] {
    let all: [CompactionPolicy.Candidate] = files.garbage
    guard !all.isEmpty, disk.hasRoom(forAnother: files.totalBytes) else { return all }
    let plain: Set<UInt32> = PackedKeyspaces(store.keyspaces).plain
    return all.filter { plain.contains($0.keyspace) || $0.garbage >= $0.stored / 2 }
  }

  /// Reclaims what was written and deleted after a slow reader's view opened. The plan itself waits for that reader.
  private func checkBesideReader(_ latest: Plan, _ files: StateFiles, isBelowFloor: Bool, _ now: Duration) {
    let policy = CompactionPolicy(isBelowFloor: isBelowFloor)
    let garbage = latest.garbage.reduce(0) { $0 + $1.garbage }
    let earlier = blocked ?? (0, files.databaseBytes)
    blocked = earlier
    if policy.isDueBesideReader(stored: files.databaseBytes, earlier: earlier.stored) {
      lastStart = now
      let waiting = plan
      report(compact(latest.garbage.map(\.keyspace), files, reclaiming: []))
      (plan, blocked) = (waiting, (garbage, files.databaseBytes))
    } else if store.usesPacks, garbage >= earlier.garbage + policy.minimumGarbage {
      (lastStart, blocked) = (now, (garbage, earlier.stored))
      collectPacks(files, now)
    } else if packs.isSurveyDue {
      collectPacks(files, now)
    }
  }

  /// The engine's own compactions turn overwritten values into garbage of blob files.
  private func checkBlobs(_ files: StateFiles, isBelowFloor: Bool, _ now: Duration) {
    guard files.blobGarbage >= CompactionPolicy(isBelowFloor: isBelowFloor).minimumGarbage,
      let first = files.blobSteps(isThorough: isBelowFloor, spareBytes: disk.rewritableBytes).first
    else { return }
    lastStart = now
    report(shortage(toCollect: first, files) ?? compact([], files, reclaiming: []))
  }

  /// The log shares packs with the state. It drops them at the flush that begins a compaction, if it has ended them by then.
  private func endPacksOfLog() { if store.usesPacks { node.endPacks() } }

  private func collectPacks(_ files: StateFiles, _ now: Duration) {
    if let shortage = shortage(of: files.bufferedBytes, isFlush: true) { return report(shortage) }
    releaseMarks(now)
    do throws(StorageError) {
      if disk.refusal != nil { node.flushed(through: try store.flush()) }
      report(try rewrite(packs.removeDead(), files, isThorough: disk.refusal != nil))
    } catch {
      report(Self.failure(error))
    }
  }

  private func rewrite(_ surveyed: [PackUsage], _ files: StateFiles, isThorough: Bool) throws(StorageError)
    -> ReplicaError?
  {
    // Rewriting a pack that a manual snapshot shares frees nothing.
    let retained: UInt64 = files.retainedBytes
    return try packs.rewrite(
      surveyed, isThorough: isThorough, obstacle: { shortage(of: $0 + retained + files.bufferedBytes) },
      isCancelled: { obstacle != nil })
  }

  /// If the state cannot be written any more, the flush worker halts the replica.
  private static func failure(_ error: StorageError) -> ReplicaError {
    error.code == .noSpace ? ReplicaError(.readOnly, "\(error)") : ReplicaError(reading: error)
  }

  private func report(_ failure: ReplicaError?) {
    if let failure, !hasWarned, obstacle == nil { logger.warning("\(failure.detail)") }
    hasWarned = failure != nil
  }

  private func compactAll(_ now: Duration) -> ReplicaError? {
    endPacksOfLog()
    guard let files = StateFiles(of: store) else { return nil }
    guard flush.hasReplayed else {
      return ReplicaError(.unavailable, "this server is replaying its log: try again")
    }
    releaseMarks(now)
    findGarbage(files)
    let all = Plan(files.garbage, files)
    return compact(nil, files, reclaiming: files.hasView(before: all.sequence) ? [] : all.garbage)
  }

  private func findGarbage(_ files: StateFiles) {
    if let view = try? store.view() { files.findGarbage(in: view) }
  }

  private func releaseMarks(_ now: Duration) {
    // A member under repair is about to ask for the last mark.
    if !status.peers.contains(where: { $0.needsCopy && $0.answers(now: now) }) { marked.removeUnused() }
  }

  /// - Parameter keyspaces: `nil` for the whole state.
  /// - Returns: why the compaction failed.
  private func compact(
    _ keyspaces: [UInt32]?, _ files: StateFiles, reclaiming garbage: [CompactionPolicy.Candidate]
  ) -> ReplicaError? {
    plan = nil
    do throws(StorageError) {
      // A flush that fails ends all writes.
      if let shortage = shortage(of: files.bufferedBytes, isFlush: true) { return shortage }
      let covered = try store.flush()
      status.counters.flushes.add(1)
      node.flushed(through: covered)
      let before = files.totalBytes
      let surveyed: [PackUsage] = try packs.removeDead()
      // Without room for packs, the tables may still be compacted.
      let packShortage: ReplicaError? = try rewrite(
        surveyed, files, isThorough: keyspaces == nil || disk.refusal != nil)
      if let obstacle { return obstacle }
      let tables = files.tableBytes
      let reclaimed = garbage.reduce(UInt64(0)) { $0 + min($1.garbage, $1.stored) }
      if let shortage = shortage(
        of: min(files.nextCompactionBytes + files.retainedBytes, tables - min(tables, reclaimed)))
      {
        return shortage
      }
      try files.compact(keyspaces)
      if let obstacle { return obstacle }
      files.forget(garbage)
      disk.sample()
      for step in files.blobSteps(
        isThorough: keyspaces == nil || disk.refusal != nil, spareBytes: disk.rewritableBytes)
      {
        if let shortage = shortage(toCollect: step, files) { return shortage }
        try files.collect(step)
        if let obstacle { return obstacle }
      }
      logger.info("compacted the state from \(disk.readable(before)) to \(disk.readable(files.totalBytes))")
      disk.reserve(forCompaction: files.compactionReserve)
      disk.sample()
      return packShortage
    } catch {
      return Self.failure(error)
    }
  }

  private func shortage(toCollect step: [BlobFile], _ files: StateFiles) -> ReplicaError? {
    shortage(of: step.reduce(files.nextCompactionBytes + files.retainedBytes) { $0 + $1.liveBytes })
  }

  private func shortage(of needed: UInt64, isFlush: Bool = false) -> ReplicaError? {
    disk.sample()
    let spare = isFlush ? disk.spareBytes : disk.rewritableBytes
    guard needed > spare else { return nil }
    return ReplicaError(
      .readOnly,
      "too little disk space to compact: it needs \(disk.readable(needed)), and \(disk.readable(spare)) is free beyond "
        + "the log's reserve; add disk space, or delete more data or snapshots")
  }
}
