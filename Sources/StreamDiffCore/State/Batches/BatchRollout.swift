/// A channel's replicated record of a rollout in batches. Its size does not depend on the fleet.
///
///     release    advancing ─▶ the channel moves, and the record is removed
///                    └─▶ returning ─▶ dropped; it may halt and resume on the way
///     rollback   the channel moves ─▶ rollingBack ─▶ the record is removed
///                                          └─▶ halted
///
/// Any move of the channel removes the record.
///
/// The record lies in the keyspace's history, so it is part of the group root, and travels in repairs. Backups and
/// mirrors do not copy it, and a forced group ignores it. A plain copy of a data directory continues its rollouts.
///
/// A halted rollback never resumes by itself, because its operator may have decided otherwise. A fix during a halted
/// return has to move the channel first, and until it has finished, `rollback` needs `--to`, because neither version is
/// known to start.
package struct BatchRollout: Hashable, Sendable {
  /// In the order of common.proto.
  package enum Phase: String, NumberedCase, Sendable {
    /// Machines switch to the candidate, which the channel does not name yet.
    case advancing
    /// The candidate is dropped, and its machines switch to the channel's version.
    case returning
    /// The record only tells why the rollout has ended, and refuses a further rollback.
    case dropped
    /// The channel has moved, and machines switch to its version.
    case rollingBack = "rolling_back"
    /// A rollback has failed, so the waiting machines stay where they are.
    case halted
  }

  /// Says whose turn it is. Each machine has a place, and a batch is a range of places.
  package struct Cursor: Hashable, Sendable {
    /// Counts from 1 in each phase.
    package var batch: Int = 0
    /// An estimate, because machines join and leave.
    package var batches: Int = 0
    /// The machines that took turns when the batch began.
    package var machines: Int = 0
    /// Before the first batch, those of the previous phase's last one, whose machines may still be switching.
    package var places: ClosedRange<UInt64>?
    /// Whether the cursor has started again for the machines that have appeared behind it.
    package var isSecondPass: Bool = false
    /// The machines of earlier batches that fell silent or timed out. Their reports do not show that.
    package var lost: Int = 0

    package init() {}
  }

  /// Why a rollout has halted.
  package struct Halt: Hashable, Sendable {
    /// In the order of common.proto.
    package enum Cause: String, NumberedCase, Sendable {
      case failed, silent, timeout, rollback
      case incompleteList = "incomplete_list"
      case tooManyTags = "too_many_tags"
      /// A machine has failed before its switch, as at `--check`.
      case notReady = "not_ready"
      case unproven
    }

    package var cause: Cause
    /// The label of the first machine that has failed, or the author of the rollback.
    package var name: String
    /// That machine's reason, or the message of the rollback.
    package var detail: String
    package var failures: Int = 0
    /// The other machines that had switched.
    package var switched: Int = 0
    /// Recognizes a repetition of the rollback's request.
    package var session: SessionID?

    package init(_ cause: Cause, name: String = "", detail: String = "") {
      self.cause = cause
      self.name = name
      self.detail = detail
    }
  }

  /// Limits the running rollouts of one keyspace, because each retains a version.
  package static let maximumRunning: Int = 32

  package let channel: VersionTag
  /// The candidate, or the version to which a rollback leads.
  package let content: ReleasedContent
  /// The log entry that started the rollout.
  package let id: LogIndex
  package var policy: BatchPolicy
  package var note: VersionNote
  package var phase: Phase
  /// The log entry that started the phase. A machine's report names it.
  package var phaseStart: LogIndex
  /// The log entry that last changed the record.
  package var revision: LogIndex
  package var cursor: Cursor = Cursor()
  package var halt: Halt?
  /// Whether it replaces a halted rollback, so that machines must not take the channel's version first.
  package var followsHalt: Bool = false

  package init(
    _ phase: Phase, to content: ReleasedContent, on channel: VersionTag, policy: BatchPolicy,
    note: VersionNote, at index: LogIndex
  ) {
    self.phase = phase
    self.content = content
    self.channel = channel
    self.policy = policy
    self.note = note
    id = index
    phaseStart = index
    revision = index
  }

  /// Whether it retains its version, keeps another release from starting, and needs the leader's attention. That includes a
  /// return that has halted.
  package var isRunning: Bool { holdsMachines && phase != .halted }
  /// Whether machines are taking their turns.
  package var isInProgress: Bool { holdsMachines && !isHalted }
  /// Whether the waiting machines stay where they are. Only a return can resume without an operator.
  package var isHalted: Bool { phase == .halted || hasHaltedReturn }
  /// A return halts by a batch without places, which admits no machine.
  package var hasHaltedReturn: Bool { phase == .returning && cursor.batch > 0 && cursor.places == nil }
  /// Whether a release has used the move of a rollback, because a return had halted. Only a release names a next channel.
  package var isFix: Bool { isRollback && policy.nextChannel != nil }
  /// Whether a command, and not a failure, has turned the machines back.
  package var isOperatorsWayBack: Bool { isRollback || halt?.cause == .rollback }
  /// Whether machines wait for their turns.
  package var holdsMachines: Bool { phase != .dropped }
  package var isDropped: Bool { phase == .returning || phase == .dropped }
  package var isRollback: Bool { phase == .rollingBack || phase == .halted }
  /// `nil` once it is dropped, and for a rollback.
  package var candidate: ReleasedContent? { phase == .advancing ? content : nil }
  package var bake: Duration { isRelease ? policy.bake : .zero }
  /// Whether the machines switch to a version that has yet to prove itself.
  package var isRelease: Bool { phase == .advancing || isFix }

  /// Whether the machine with this place may switch.
  package func admits(_ place: UInt64) -> Bool {
    guard isRunning, cursor.batch > 0, let places = cursor.places else { return false }
    return places.contains(place)
  }

  /// What a watch repeats with each heartbeat.
  package var withoutTexts: BatchRollout {
    var short = self
    short.note = VersionNote(session: SessionID(high: 0, low: 0), time: 0, writer: "")
    short.halt = halt.map { Halt($0.cause) }
    return short
  }

  mutating func enter(_ next: Phase, at index: LogIndex) {
    phase = next
    phaseStart = index
    guard next == .returning else { return }
    let places = cursor.places
    cursor = Cursor()
    cursor.places = places
  }
}

extension BatchRollout.Cursor {
  /// The cursor that halts a return.
  var halted: Self {
    var cursor = self
    cursor.batch = max(1, batch)
    cursor.places = nil
    return cursor
  }
}

extension BatchRollout.Halt {
  init(rollback note: VersionNote) {
    self.init(.rollback, name: note.writer, detail: note.message)
    session = note.session
  }
}
