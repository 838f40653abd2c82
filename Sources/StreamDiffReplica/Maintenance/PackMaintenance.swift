import Logging
import StreamDiffCore
import StreamDiffStorage

/// The part of `CompactionWorker` that collects packs. In a state without packs it does nothing.
struct PackMaintenance {
  /// How long a collection waits for the readers of the packs that it has emptied. Those that take longer count as slow.
  private static let readerTimeout: Duration = .seconds(2)

  private let store: StateStore
  private let logPacks: LogPacks
  private let disk: DiskSpaceMonitor
  private let status: ReplicaStatus
  private let logger: Logger
  /// Whether there may be garbage that no deletion will announce: a crash leaves packs that no record names.
  var needsSurvey: Bool = true
  /// Whether the last collection left packs that it would have rewritten without slow readers.
  private var hasPostponed: Bool = false
  private var hasWarned: Bool = false

  init(store: StateStore, logPacks: LogPacks, disk: DiskSpaceMonitor, status: ReplicaStatus, logger: Logger) {
    self.store = store
    self.logPacks = logPacks
    self.disk = disk
    self.status = status
    self.logger = logger
  }

  var waitsForReaders: Bool { PackCollector(of: store)?.hasRetired ?? false }

  var isSurveyDue: Bool {
    guard let packs = PackCollector(of: store) else { return false }
    return needsSurvey
      || PackPolicy.isSurveyDue(
        appended: packs.appendedBytes, total: packs.totalBytes, packBytes: packs.packBytes)
  }

  /// Removes the packs whose last readers have ended, and reports packs that could not be written.
  mutating func check() {
    guard let packs = PackCollector(of: store) else { return }
    var warning: String? = (packs.takeWriteFailure() ?? logPacks.takeWriteFailure()).map {
      "a pack could not be written, so its pieces are stored without one: \($0)"
    }
    let retired = packs.retired
    do { try packs.removeRetired() } catch { warning = "a pack could not be removed: \(error)" }
    if hasPostponed, packs.retired != retired || retired.isEmpty {
      (needsSurvey, hasPostponed) = (true, false)
    }
    if let warning, !hasWarned { logger.warning("\(warning)") }
    hasWarned = warning != nil
  }

  /// Removes the packs without live pieces. That takes no disk space beyond a flush.
  /// - Returns: the other packs.
  mutating func removeDead() throws(StorageError) -> [PackUsage] {
    guard let packs = PackCollector(of: store) else { return [] }
    needsSurvey = false
    let retired = packs.retired
    let survey: PackCollector.Survey = try notingDamage { () throws(StorageError) in try packs.survey() }
    if let damage = survey.damage { status.noteDamage(damage) }
    try removeRetired(of: packs, except: retired)
    return survey.packs
  }

  /// Rewrites those of the surveyed packs that hold too much garbage.
  /// - Parameter obstacle: why a step that writes so many bytes must not run.
  /// - Returns: the obstacle that has stopped it.
  mutating func rewrite(
    _ surveyed: [PackUsage], isThorough: Bool, obstacle: (UInt64) -> ReplicaError?, isCancelled: () -> Bool
  ) throws(StorageError) -> ReplicaError? {
    guard let packs = PackCollector(of: store) else { return nil }
    let policy: PackPolicy = PackPolicy(
      isThorough: isThorough, packBytes: packs.packBytes, spareBytes: disk.rewritableBytes,
      hasRoom: disk.hasRoom(forAnother: packs.totalBytes))
    var remaining = surveyed
    // A slow reader may appear after any step, and its packs then leave the plan.
    var plan = policy.steps(for: packs.rewritable(surveyed))[...]
    while !isCancelled(), let step = plan.popFirst().map(packs.rewritable) {
      guard !step.isEmpty else { continue }
      if let obstacle = obstacle(step.reduce(0) { $0 + $1.liveBytes }) { return obstacle }
      let retired = packs.retired
      do throws(StorageError) {
        try notingDamage { () throws(StorageError) in try packs.rewrite(step, isCancelled: isCancelled) }
      } catch  where error.isPackDamage {
        // The other packs of the step were rewritten, and an alarm reports this one.
      }
      try removeRetired(of: packs, except: retired)
      let rewritten = Set(step)
      remaining.removeAll(where: rewritten.contains)
    }
    hasPostponed = packs.hasRetired && !policy.steps(for: remaining).isEmpty
    return nil
  }

  private func removeRetired(of packs: PackCollector, except earlier: Set<UInt32>) throws(StorageError) {
    try packs.removeRetired(waitingFor: Self.readerTimeout, except: earlier)
    disk.sample()
  }

  private func notingDamage<Value>(_ body: () throws(StorageError) -> Value) throws(StorageError) -> Value {
    do throws(StorageError) { return try body() } catch {
      status.noteDamage(error)
      throw error
    }
  }
}
