/// Decides when one member announces the beginning or the end of an alarm.
///
/// An alarm begins once it has been seen for a while, also with gaps. It ends once it has stayed away for a time that grows with
/// each relapse, so a flapping alarm simply stands. `AlarmTopic` says which member speaks.
///
/// Each member announces the alarms about itself, so every survivor reports a lost quorum. A member that has restarted
/// does not announce the end of its earlier alarms.
package struct AlarmAnnouncer: Sendable {
  package struct Announcement: Hashable, Sendable {
    /// As it was last seen.
    package let raised: RaisedAlarm
    package let hasEnded: Bool
  }

  private struct Tracked {
    var raised: RaisedAlarm
    var lastSeen: Duration
    /// For how long it has been seen since its last end.
    var seenTime: Duration = .zero
    /// `nil` unless its beginning is the last that was announced.
    var announcedLevel: HealthLevel?
    var relapses: Int = 0
  }

  /// How often the caller observes.
  package static let interval: Duration = .seconds(1)
  private static let shortestSettleTime: Duration = .seconds(5)
  /// Sightings that lie further apart do not add up.
  private static let longestGap: Duration = .seconds(60)
  /// How long a relapse counts.
  private static let memory: Duration = .seconds(3600)

  private let settleTime: Duration
  private var tracked: [AlarmTopic: Tracked] = [:]

  /// - Parameter election: the election timeout. An ordinary election causes no event.
  package init(election: Duration) { settleTime = max(Self.shortestSettleTime, election * 3) }

  /// - Parameter alarms: all that this member has now.
  package mutating func observe(_ alarms: [RaisedAlarm], isLeader: Bool, now: Duration) -> [Announcement] {
    tracked = tracked.filter { topic, entry in
      // A former leader cannot tell whether such an alarm has ended. The next one repeats it.
      if case .leader = topic, !isLeader { return false }
      return entry.announcedLevel != nil || now - entry.lastSeen <= Self.memory
    }
    var seen: Set<AlarmTopic> = []
    var news: [Announcement] = []
    for raised in alarms where seen.insert(raised.topic).inserted {
      if begins(raised, isLeader: isLeader, now: now) {
        news.append(Announcement(raised: raised, hasEnded: false))
      }
    }
    let ended = tracked.keys.filter { !seen.contains($0) }.compactMap { end(of: $0, now: now) }
    return ended.sorted { $0.raised.alarm.problem < $1.raised.alarm.problem } + news
  }

  /// - Returns: whether to announce the alarm. One that has become critical is announced again.
  private mutating func begins(_ raised: RaisedAlarm, isLeader: Bool, now: Duration) -> Bool {
    var entry = tracked[raised.topic] ?? Tracked(raised: raised, lastSeen: now)
    defer { tracked[raised.topic] = entry }
    let gap = now - entry.lastSeen
    entry.seenTime = gap > Self.longestGap ? .zero : entry.seenTime + min(gap, Self.interval)
    entry.raised = raised
    entry.lastSeen = now
    if let level = entry.announcedLevel {
      guard level != .critical, raised.alarm.level == .critical else { return false }
    } else if !isLeader, !raised.topic.isOwn {
      entry.seenTime = .zero
      return false
    } else if entry.seenTime < settleTime {
      return false
    }
    entry.announcedLevel = raised.alarm.level
    return true
  }

  private mutating func end(of topic: AlarmTopic, now: Duration) -> Announcement? {
    let times = VerdictAnnouncer.recoveryTimes
    guard var entry = tracked[topic], entry.announcedLevel != nil,
      now - entry.lastSeen >= times[min(entry.relapses, times.count - 1)]
    else { return nil }
    entry.announcedLevel = nil
    entry.seenTime = .zero
    entry.relapses += 1
    tracked[topic] = entry
    return Announcement(raised: entry.raised, hasEnded: true)
  }
}
