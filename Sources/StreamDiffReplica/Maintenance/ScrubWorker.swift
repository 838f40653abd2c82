package import Logging
import StreamDiffCore
package import StreamDiffStorage
import Synchronization

/// Reads the whole state once in each period, in small parts, and reports damage to the node. The node withdraws if another
/// member can repair it. Otherwise an alarm tells the operator.
///
/// Roots are built from stored digests, so neither they, a push nor `verify PATH` reveal a corrupt value. Only a read
/// does. The scrub also finds missing entries, but overlooks one whose neighbors changed before the Merkle tree was
/// updated. In a group, the comparison of roots finds that one.
final class ScrubWorker {
  private struct Content: Sendable {
    /// Passes that others made.
    var passes: [StateScrub] = []
    /// Whether the trees are up to date that this worker waits for.
    var isRefreshed = false
    /// What a read has found.
    var damage: StorageError?
    /// Whether a new pass is to find out at once if damage has ended.
    var restarts = false
    var isClosed = false
  }

  /// Bytes read at once: some milliseconds of a disk.
  private static let partBytes = 1 << 20
  /// Time between two looks whether others need the disk less, or whether damage has ended.
  private static let pause = Duration.seconds(1)
  /// How long nothing is read after a start, which has other things to do.
  private static let initialPause = Duration.seconds(60)
  /// The most progress that a killed process loses.
  private static let longestSavePeriod: Duration = .seconds(10)

  private let store: StateStore
  private let status: ReplicaStatus
  private let node: NodeInbox
  private let trees: TreeWorker
  private let hasPeers: Bool
  private let mailbox: Mailbox<Content>
  private let makesWay = SharedClosure<@Sendable () -> Bool>()

  private var scrub = StateScrub()
  private var pace: ScrubPace
  private var file: ScrubFile?
  /// Where the next process continues. It stays before the first damage of a pass, whose alarm a restart forgets.
  private var restartPosition: ScrubPosition?
  private var hasUnsavedProgress: Bool = false
  private var nextSave: Duration = .zero
  private let savePeriod: Duration
  /// When to read the next part.
  private var due: Duration
  /// The part that was read in the step before: when that began, and how far the pass had come.
  private var lastPart: (began: Duration, bytes: Int)?
  /// Bytes of the whole state.
  private var size = 0
  /// When to bring the trees up to date: only what they have is missed when it vanishes.
  private var nextRefresh = Duration.zero
  private let refreshPeriod: Duration
  private var isRefreshing = false
  /// Whether this pass reads without pauses.
  private var isUrgent = false
  /// How many findings of this pass were reported.
  private var reported = 0
  /// The first that was found and that the state does not track, until a pass finds none.
  private var damage: StorageError?
  /// The first that the state tracks, until it has none left.
  private var tracked: StorageError?
  /// Whether the state had damage before it was opened, and no pass has ended since.
  private var isSuspect = false
  private var damagedSince: Duration?
  /// How long a member waits for others that can repair it before people are told.
  private static let patience = Duration.seconds(10)

  /// - Parameter period: time within which everything is read.
  init(
    of store: StateStore, every period: Duration, hasPeers: Bool, status: ReplicaStatus, node: NodeInbox,
    trees: TreeWorker, now: Duration, call: @escaping @Sendable () -> Void
  ) {
    (self.store, self.hasPeers, self.status, self.node, self.trees) = (store, hasPeers, status, node, trees)
    refreshPeriod = period / 24
    savePeriod = min(Self.longestSavePeriod, period / 100)
    due = now + min(Self.initialPause, refreshPeriod)
    pace = ScrubPace(period: period, start: due)
    mailbox = Mailbox(Content(), call: call)
  }

  /// Finds out at once what is damaged. Call it before the first step.
  func suspectDamage(now: Duration) {
    (isSuspect, isUrgent, due) = (true, true, now)
    status.repair.damage = .suspected
  }

  /// Continues the pass that `file` records, and saves the progress there. Call it before the first step.
  func resume(from file: ScrubFile, now: Duration) {
    self.file = file
    guard let saved = file.load(now: now) else { return }
    status.lastScrub = saved.lastCompleted
    // Suspected damage may be anywhere.
    guard let position = saved.position, !isSuspect else { return }
    scrub = StateScrub(resumingAt: position)
    restartPosition = position
    pace.resumePass(begunAt: saved.began)
  }

  /// Reads nothing while `isBusy` returns true.
  func makeWay(while isBusy: @escaping @Sendable () -> Bool) { makesWay.set(isBusy) }

  /// Takes a pass that somebody else has made.
  func take(_ pass: StateScrub) { mailbox.add { $0.passes.append(pass) } }

  /// Called when somebody has read damaged data.
  var damageListener: @Sendable (StorageError) -> Void {
    { [mailbox] damage in mailbox.add { $0.damage = $0.damage ?? damage } }
  }

  /// Call it when values were healed. Damage that only a complete pass can clear starts one.
  func recheck() { mailbox.add { $0.restarts = true } }

  func close() { mailbox.add { $0.isClosed = true } }

  func step(now: Duration) -> Step {
    let content: Content? = mailbox.take { content in
      guard
        content.isClosed || content.isRefreshed || !content.passes.isEmpty || content.damage != nil
          || content.restarts
      else { return nil }
      defer { content = Content(isClosed: content.isClosed) }
      return content
    }
    if let content {
      if content.isClosed {
        saveProgress(now)
        return .ended
      }
      if content.isRefreshed { isRefreshing = false }
      if let found = content.damage { keep(found) }
      if content.restarts, damage != nil || store.hasMetDamagedTable {
        (scrub, reported, lastPart, due, isUrgent) = (StateScrub(), 0, nil, now, true)
        restartPosition = nil
      }
      for pass in content.passes {
        report(pass.findings.damages)
        if pass.isComplete { end(pass, now) }
      }
      tellNode()
      return .again
    }
    // A copy takes the place of this state, and of this worker.
    guard status.withdrawal == nil, status.failure == nil, !isRefreshing else { return .idle(until: nil) }
    if let lastPart {
      self.lastPart = nil
      report(scrub.findings.damages.dropFirst(reported))
      reported = scrub.findings.damages.count
      let part = ScrubPace.Part(bytes: scrub.bytes - lastPart.bytes, time: now - lastPart.began)
      due = pace.next(after: part, done: scrub.bytes, of: size, now: now)
      if isUrgent { due = now }
      if scrub.findings.damageCount == 0 {
        restartPosition = scrub.position
        hasUnsavedProgress = true
      }
      if scrub.isComplete {
        isUrgent = false
        restartPosition = nil
        end(scrub, now)
        (scrub, reported, due) = (StateScrub(), 0, pace.endPass(now: now))
      }
    }
    tellNode()
    if max(now, due) >= nextSave { saveProgress(now) }
    if let damage {
      // After a start or an election, a moment passes before others are known to answer.
      damagedSince = damagedSince ?? now
      if !hasPeers || now - (damagedSince ?? now) >= Self.patience {
        status.alarm(ofDamage: Self.alarm(damage, hasPeers: hasPeers))
      }
    }
    let next = hasPeers && (damage ?? tracked) != nil ? min(due, now + Self.pause) : due
    guard now >= due else { return .idle(until: next) }
    if makesWay.current?() == true { return .idle(until: now + Self.pause) }
    guard now < nextRefresh else {
      (isRefreshing, nextRefresh) = (true, now + refreshPeriod)
      trees.refresh(nil) { [mailbox] _ in mailbox.add { $0.isRefreshed = true } }
      return .idle(until: nil)
    }
    return readPart(now)
  }

  private func readPart(_ now: Duration) -> Step {
    // Where the state is closed, this worker ends soon.
    guard let view = try? store.view() else { return .idle(until: nil) }
    let before = scrub.bytes
    scrub.read(view, maximumBytes: Self.partBytes)
    (lastPart, size) = ((now, before), StateScrub.size(of: view))
    status.counters.scrubbedBytes.add(scrub.bytes - before)
    return .again
  }

  private func saveProgress(_ now: Duration) {
    guard hasUnsavedProgress else { return }
    let progress = ScrubFile.Progress(
      began: pace.start, lastCompleted: status.lastScrub, position: restartPosition)
    file?.save(progress, now: now)
    hasUnsavedProgress = false
    nextSave = now + savePeriod
  }

  private func end(_ pass: StateScrub, _ now: Duration) {
    status.counters.scrubs.add(1)
    status.lastScrub = now
    hasUnsavedProgress = true
    isSuspect = false
    if pass.findings.damageCount > Findings.kept { store.damagedFiles.addUnlisted(in: nil) }
    // A read may have met damage in the part that an earlier process had passed.
    guard pass.findings.damageCount == 0, pass.resumedAt == nil else { return }
    (damage, damagedSince) = (nil, nil)
    status.alarm(ofDamage: nil)
    store.forgetDamagedTables()
    guard store.knownDamage.isEmpty else { return }
    store.damagedFiles.removeUnlisted(in: nil)
    status.markDamage.current?(false)
  }

  // MARK: Damage

  private func report(_ findings: some Sequence<Finding>) {
    for finding in findings {
      status.noteDamage(finding.error)
      keep(finding.error)
    }
  }

  /// Damaged files and packs have an alarm of their own, which ends with the damage.
  private func keep(_ found: StorageError) {
    let isTracked = found.isTrackedDamage && found.path?.hasPrefix(store.path) == true
    if isTracked { tracked = tracked ?? found } else { damage = damage ?? found }
  }

  private func tellNode() {
    if tracked != nil, store.knownDamage.isEmpty { tracked = nil }
    let known: RepairStatus.Damage =
      (damage ?? tracked).map { .found($0) } ?? (isSuspect ? .suspected : .none)
    guard hasPeers, known != status.repair.damage else { return }
    status.repair.damage = known
    node.wake()
  }

  private static func alarm(_ damage: StorageError, hasPeers: Bool) -> String {
    "the state is damaged, and \(hasPeers ? "no other member can repair it now" : "there is no other member"): \(damage.detail); "
      + "`streamdiff verify --deep` lists all damage; follow \"Repair a single server\" in the manual"
  }
}

extension SteppedReplica {
  /// Keeps the scrub's progress in the data directory. Call it before the first step.
  package func resumeScrub(_ configuration: ReplicaConfiguration, logger: Logger, now: Duration) {
    if let file = ScrubFile(of: configuration, logger: logger) { scrub.resume(from: file, now: now) }
  }

  /// Reads nothing by itself while `isBusy` returns true.
  package func pauseScrub(while isBusy: @escaping @Sendable () -> Bool) { scrub.makeWay(while: isBusy) }

  /// Makes what `StateStore.heal` has stored durable, and forgets the damage that it has ended. Blocks.
  package func didHeal() throws(StorageError) {
    _ = try store.flush()
    try store.recheckDamage()
    scrub.recheck()
  }

  /// Takes what a pass over all of the state has found, for what follows from damage.
  package func take(_ pass: StateScrub) { scrub.take(pass) }
}
