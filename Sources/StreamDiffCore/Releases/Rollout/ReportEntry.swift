/// A machine's place in a `ReportTable`: its last report, and what the earlier ones have shown.
struct ReportEntry: Sendable {
  /// One returning process proves that a name is shared, however many there are.
  private static let maximumDisplaced: Int = 4

  var report: MachineReport
  let time: Duration
  /// The position in the order of arrival.
  let number: Int
  var isReloaded: Bool = false
  var hidesFollower: Bool = false
  var standstill: Standstill = Standstill()
  /// For a copy, the process of the member that has sent it.
  var source: UInt64 = 0
  /// The table's position when this report last said something new.
  var position: Int = 0
  /// When this process first reported.
  private var since: Duration
  /// Followers whose reports another follower has replaced, and until when each would report again.
  private var displaced: [(process: UInt64, until: Duration)] = []
  private var sharedUntil: Duration = .zero

  init(_ report: MachineReport, time: Duration, number: Int) {
    (self.report, self.time, self.number, since) = (report, time, number, time)
  }

  /// Takes a report that another member has received.
  init(_ held: HeldReport, source: UInt64, number: Int, now: Duration) {
    self.init(held.report, time: now - held.age, number: number)
    self.source = source
    since = time - held.span
    isReloaded = held.isReloaded
    hidesFollower = held.hidesFollower
    standstill = held.standstill
    if held.isNameShared { sharedUntil = time + report.silence }
  }

  /// The fields that a repetition does not change.
  var lastingPart: MachineReport {
    var part = report
    (part.sequence, part.download, part.workSteps) = (0, nil, 0)
    if part.remainingDelay != nil { part.remainingDelay = .zero }
    part.failingCheck?.duration = .zero
    return part
  }

  var retention: Duration {
    report.isOfFollower || hidesFollower ? RolloutLimits.retention : RolloutLimits.singlePullRetention
  }

  func isNameShared(now: Duration) -> Bool { now < sharedUntil }

  func isEvictable(now: Duration) -> Bool {
    report.follows ? held(from: .anonymous, now: now).isSilent : now - time >= RolloutLimits.silence
  }

  func held(from identity: ReporterIdentity, now: Duration) -> HeldReport {
    var held = HeldReport(report, from: identity, age: now - time)
    (held.span, held.isReloaded, held.isNameShared) = (time - since, isReloaded, isNameShared(now: now))
    held.hidesFollower = hidesFollower
    held.standstill = standstill
    return held
  }

  /// Whether this report follows `old` directly and says nothing new. After a gap, another member may know another state.
  func repeats(_ old: ReportEntry) -> Bool {
    !old.isReloaded && report.sequence &- old.report.sequence <= 1 && lastingPart == old.lastingPart
  }

  /// Takes the place of `old`, although reports from other members may arrive in any order.
  /// - Returns: `false` if `old` is newer.
  mutating func supersede(_ old: ReportEntry, now: Duration) -> Bool {
    let isSame =
      report.isOrdered && report.process == old.report.process && report.sequence == old.report.sequence
    let isOutdated = old.held(from: .anonymous, now: now).isNewer(than: held(from: .anonymous, now: now))
    guard isSame || !isOutdated else { return false }
    report.inheritFailure(of: old.report)
    if !report.isOfFollower, old.hidesFollower || old.report.shouldFollow { hidesFollower = true }
    return true
  }

  /// Takes the place of `old`.
  /// - Returns: `false` if `old` has to stay, because it is from later in this process, or from the successor of one that has ended.
  mutating func replace(_ old: ReportEntry) -> Bool {
    displaced = old.displaced.filter { [time] in time < $0.until }
    sharedUntil = old.sharedUntil
    hidesFollower = !report.isOfFollower && (old.hidesFollower || old.report.shouldFollow)
    report.inheritFailure(of: old.report)
    guard report.process != old.report.process else {
      since = old.since
      return report.sequence >= old.report.sequence
    }
    let isOldRunning = old.report.follows && !old.report.hasEnded
    if let place = displaced.firstIndex(where: { $0.process == report.process }) {
      displaced.remove(at: place)
      if isOldRunning, report.hasEnded { return false }
      if isOldRunning { sharedUntil = time + report.silence }
    }
    if report.follows, isOldRunning, displaced.count < Self.maximumDisplaced {
      displaced.append((old.report.process, time + old.report.silence))
    }
    return true
  }
}
