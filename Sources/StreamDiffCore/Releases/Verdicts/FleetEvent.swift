/// Something that a server passes to the event hook. The leader also logs all but the alarms.
package struct FleetEvent: Hashable, Sendable {
  package enum Kind: String, CaseIterable, Sendable {
    case release, rollback
    /// A release in batches has started. Its channel moves last, which is a `release`.
    case rollout
    case drop, halt, resume
    /// `stable` was removed, or the keyspace was dropped.
    case removal
    case attention, healthy
    case alarm
    case alarmEnded = "alarm_ended"
  }

  /// The most problems that `text` names.
  private static let namedProblems: Int = 3

  package let kind: Kind
  /// `nil` for an alarm that concerns no single keyspace.
  package let keyspace: KeyspaceName?
  /// One printable sentence.
  package let text: String
  /// When the server has noticed it, in seconds since 1970.
  package var time: UInt64 = 0
  /// Whether it reports a problem.
  package private(set) var isWarning: Bool = false
  /// `nil` for a verdict, which covers all channels.
  package private(set) var channel: VersionTag?
  package private(set) var version: UInt64?
  /// The version that the channel has left.
  package private(set) var previousVersion: UInt64?
  /// The author and the message of the change. Both are untrusted.
  package private(set) var note: VersionNote?
  /// The first ones of a verdict.
  package private(set) var problems: [FleetProblem] = []
  package private(set) var raised: RaisedAlarm?
  /// The member that announces an alarm; `nil` for a single server.
  package private(set) var node: NodeID?

  private init(_ kind: Kind, in keyspace: KeyspaceName?, _ text: String) {
    self.kind = kind
    self.keyspace = keyspace
    self.text = printableLine(text)
  }

  package init(_ announcement: VerdictAnnouncer.Announcement, in keyspace: KeyspaceName) {
    let all = announcement.problems
    guard !all.isEmpty else {
      self.init(.healthy, in: keyspace, "\(keyspace) is healthy again")
      return
    }
    var parts = all.prefix(Self.namedProblems).map(\.text)
    if all.count > parts.count { parts.append("and \(all.count - parts.count) more") }
    let verb = announcement.isWorse ? "needs" : "still needs"
    self.init(.attention, in: keyspace, "\(keyspace) \(verb) attention: \(parts.joined(separator: "; "))")
    isWarning = true
    problems = Array(all.prefix(FleetVerdict.listedProblems))
  }

  /// - Parameter node: `nil` for a single server.
  package init(_ announcement: AlarmAnnouncer.Announcement, on node: NodeID?) {
    let alarm = announcement.raised.alarm
    let keyspace = announcement.raised.keyspace.flatMap { KeyspaceName($0) }
    let server = node.map { "member \($0.rawValue)" } ?? "the server"
    if announcement.hasEnded {
      self.init(.alarmEnded, in: keyspace, "\(server) has cleared an alarm: \(alarm.problem)")
    } else {
      self.init(.alarm, in: keyspace, "\(server) has raised an alarm: \(alarm.problem). \(alarm.remedy)")
    }
    isWarning = !announcement.hasEnded
    raised = announcement.raised
    self.node = node
  }

  /// - Parameter channel: `nil` if the whole keyspace was dropped.
  package init(removalOf channel: VersionTag?, in keyspace: KeyspaceName, by writer: String) {
    let change = channel.map { "\(keyspace):\($0) was removed" } ?? "keyspace \(keyspace) was dropped"
    self.init(.removal, in: keyspace, change + Self.origin(writer, ""))
    self.channel = channel
    isWarning = true
    note = VersionNote(session: SessionID(high: 0, low: 0), time: 0, writer: writer)
  }

  /// - Parameter versionMessage: that of the version to which the move leads.
  package init(_ move: TagMove, of channel: VersionTag, in keyspace: KeyspaceName, versionMessage: String) {
    let isRollback = VersionLog.Move(move).withdraws
    let message = move.note.message.isEmpty && !isRollback ? versionMessage : move.note.message
    let origin = Self.origin(move.note.writer, message)
    let left = move.from.map { " from \($0)" } ?? ""
    self.init(
      isRollback ? .rollback : .release, in: keyspace,
      isRollback
        ? "\(keyspace):\(channel) was rolled back\(left) to \(move.to)\(origin)"
        : "\(move.to) was released to \(keyspace):\(channel)\(origin)")
    self.channel = channel
    version = move.to.rawValue
    previousVersion = move.from?.rawValue
    note = VersionNote(
      session: move.note.session, time: move.note.time, writer: move.note.writer, message: message)
  }

  /// The events of a rollout in batches that lie at or after a log index.
  /// - Parameter known: the channel's record when this function was last called for it.
  package static func events(
    of rollout: BatchRollout, in keyspace: KeyspaceName, since index: LogIndex, after known: BatchRollout?
  ) -> [FleetEvent] {
    guard rollout.revision >= index else { return [] }
    let before = known?.id == rollout.id ? known : nil
    let name = "\(keyspace):\(rollout.channel)"
    var events: [FleetEvent] = []
    func add(_ kind: Kind, _ text: String) {
      var event = FleetEvent(kind, in: keyspace, text)
      event.channel = rollout.channel
      event.version = rollout.content.version
      event.note = kind == .rollout ? rollout.note : nil
      event.isWarning = kind == .halt || kind == .drop && rollout.halt?.cause != .rollback
      events.append(event)
    }
    if before == nil, rollout.id >= index, !rollout.isRollback {
      let origin = origin(rollout.note.writer, rollout.note.message)
      add(
        .rollout,
        "\(rollout.subjectAtStart) to \(name) was started in batches of \(rollout.policy.size)\(origin)")
    }
    if rollout.isDropped, before?.isDropped != true, rollout.phaseStart >= index {
      add(.drop, "\(rollout.subjectAtStart) to \(name) was dropped: \(rollout.haltReason ?? "")")
    }
    if rollout.isHalted, before?.isHalted != true {
      add(.halt, "\(rollout.subject) on \(name) has halted: \(rollout.haltCause)")
    } else if before?.isHalted == true, !rollout.isHalted {
      add(.resume, "the rollback from \(rollout.content.name) on \(name) has resumed")
    }
    return events
  }

  package var isVerdict: Bool { kind == .attention || kind == .healthy }

  private static func origin(_ writer: String, _ message: String) -> String {
    let subject = VersionNote.subject(of: message)
    return (writer.isEmpty ? "" : " by \(WriterText.short(writer))") + (subject.isEmpty ? "" : ": \(subject)")
  }
}

extension BatchRollout {
  fileprivate var subjectAtStart: String { "the rollout of \(content.name)" }
}
