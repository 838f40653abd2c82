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
  /// When this process first reported.
  private var since: Duration
  /// Followers whose reports another follower has replaced, and until when each would report again.
  private var displaced: [(process: UInt64, until: Duration)] = []
  private var sharedUntil: Duration = .zero

  init(_ report: MachineReport, time: Duration, number: Int) {
    (self.report, self.time, self.number, since) = (report, time, number, time)
  }

  /// The fields that a repetition does not change.
  var lastingPart: MachineReport {
    var part = report
    (part.sequence, part.download) = (0, nil)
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
    return held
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
