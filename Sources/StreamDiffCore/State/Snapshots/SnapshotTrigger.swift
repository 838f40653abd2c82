/// Decides when a leader proposes an automatic snapshot.
package struct SnapshotTrigger: Sendable {
  package struct Reading: Sendable {
    /// Log entries since the last snapshot.
    package var entries: UInt64 = 0
    /// Bytes logged since the last snapshot.
    package var loggedBytes: UInt64 = 0
    /// Entries that are committed and not yet applied.
    package var appliedGap: UInt64 = 0
    package var stateBytes: UInt64 = 0
    package var isUnderLoad = false
    /// Whether a directory push has changed its keyspace and may still complete.
    package var isPushRunning = false
    /// Whether the snapshot hook needs a snapshot, however little has changed.
    package var isBackupDue = false

    package init() {}
  }

  package enum Decision: Hashable, Sendable {
    case take
    case wait(String)
  }

  /// Less log is not worth a flush, unless the operator has chosen a profile or a number of entries.
  package static let minimumBytes: UInt64 = 16 << 20
  /// The longest time that load and pushes postpone a snapshot.
  package static let maximumDelay = Duration.seconds(60)

  private var last: Duration
  private var postponed: (since: Duration, until: Duration)?

  package init(now: Duration) { last = now }

  package mutating func decide(
    _ reading: Reading, _ settings: SnapshotSettings, now: Duration,
    using random: inout some RandomNumberGenerator
  ) -> Decision {
    if let reason = reasonNotDue(reading, settings, now) {
      postponed = nil
      return .wait(reason)
    }
    let since = postponed?.since ?? now
    if reading.isPushRunning, now - since < Self.maximumDelay {
      postponed = (since, postponed?.until ?? now)
      return Self.postponement(by: "a running push", since: since, now: now)
    }
    let isBehind = reading.appliedGap > settings.allowedGap
    let isBackingOff = now < postponed?.until ?? now
    guard isBackingOff || isBehind || reading.isUnderLoad, now - since < Self.maximumDelay else {
      self = Self(now: now)
      return .take
    }
    if !isBackingOff {
      // Each pause about doubles the delay. The jitter keeps retries out of step with periodic load.
      postponed = (since, now + max(now - since, .seconds(1)) * Double.random(in: 0.75...1, using: &random))
    }
    let cause = isBehind ? "\(reading.appliedGap) entries that are not applied yet" : "I/O load"
    return Self.postponement(by: cause, since: since, now: now)
  }

  private static func postponement(by cause: String, since: Duration, now: Duration) -> Decision {
    .wait("postponed by \(cause), for at most \(Int((since + maximumDelay - now).seconds) + 1) s more")
  }

  private func reasonNotDue(_ reading: Reading, _ settings: SnapshotSettings, _ now: Duration) -> String? {
    guard settings.profile != .off else { return "snapshot-profile is off" }
    if reading.isBackupDue { return nil }
    var dueBytes = min(settings.unflushed, max(reading.stateBytes, Self.minimumBytes))
    if reading.entries >= settings.dueEntries {
      let isChosen = settings.entries != nil || settings.profile != .default
      dueBytes = isChosen ? 0 : min(dueBytes, Self.minimumBytes)
    }
    guard reading.loggedBytes >= dueBytes else {
      return "not due: \(reading.entries) of \(settings.dueEntries) entries, "
        + "\(reading.loggedBytes >> 20) of \(dueBytes >> 20) MiB logged"
    }
    return now - last < settings.interval
      ? "snapshot-interval \(TimeSpan(settings.interval)) has not passed" : nil
  }
}
