/// Whether the content of a keyspace is the result of a completed push.
public enum PushState: UInt8, Hashable, Sendable {
  /// The group's leader has not recorded its `Epoch` yet, or the content is not from a server.
  case unknown = 0
  /// No directory push has left the keyspace half changed. Plain keyspaces always have this state.
  case finished = 1
  /// A directory push changed the keyspace and ended without completing. The files may be from two versions.
  case unfinished = 2
  /// The content is unfinished, and a push or a mirror that may complete it holds the keyspace.
  case running = 3

  public var isUnfinished: Bool { self == .unfinished || self == .running }
}

/// Records that a directory push has changed a keyspace without versions, and that no push has completed since.
///
/// A mark is stored as the `KeyspaceWriter` of a keyspace that is never created, like an `Epoch`. Every release applies that
/// record, includes it in the group root and copies it in repairs and snapshots, so marks need no feature level.
///
///     keyspace ".unfinished.SHA-256 OF THE NAME" | any session | fence: the entry that last set it | writer: the name
///
/// Any complete push clears the mark, even one with `--no-delete` or `--exclude`.
package struct PushMark: Hashable, Sendable {
  package let keyspace: KeyspaceName
  package let record: KeyspaceWriter

  package init(on keyspace: KeyspaceName, session: SessionID, at index: LogIndex) {
    self.keyspace = keyspace
    record = KeyspaceWriter(session: session, fence: index, name: keyspace.description)
  }

  /// - Returns: `nil` for any other writer record.
  init?(_ writer: KeyspaceWriter, of name: KeyspaceName) {
    guard DisguisedRecord.pushMark.reserves(name), let keyspace = KeyspaceName(writer.name),
      name == Self.recordName(of: keyspace)
    else { return nil }
    self.keyspace = keyspace
    record = writer
  }

  /// The name under which a keyspace's mark is stored. It is a hash, because a prefix would make long names too long.
  package static func recordName(of keyspace: KeyspaceName) -> KeyspaceName {
    DisguisedRecord.pushMark.name(SHA256.digest(Array(keyspace.description.utf8)))
  }

  /// The commands that set a mark, or renew it so that an earlier `removal` has no effect. The keyspace is marked after them
  /// if the last one is applied as `.opened` or refused as `.busy`.
  /// - Parameters:
  ///   - known: the session of the present or the previous mark. Only that session can renew a recent mark, and reusing it
  ///     adds no session record.
  ///   - fresh: an unused session, which takes effect only if `known` is missing or has expired.
  package static func setting(on keyspace: KeyspaceName, known: SessionID?, fresh: SessionID) -> [Command] {
    let request = WriterRequest(recordName(of: keyspace), writer: keyspace.description)
    return [known, fresh].compactMap { $0.map { .openSession(SessionOpening($0, writes: request)) } }
  }

  /// The command that removes this mark, unless it has been renewed.
  package var removal: Command {
    .leave(WriterLeave(Self.recordName(of: keyspace), session: record.session, fence: record.fence))
  }
}

extension StateTransaction {
  /// Only for commands that have always removed the mark, so that a stored log replays to the same state.
  /// - Returns: whether the keyspace was marked.
  package mutating func removePushMark(of keyspace: KeyspaceName) throws(StoreError) -> Bool {
    let name = PushMark.recordName(of: keyspace)
    guard try writer(of: name) != nil else { return false }
    try setWriter(nil, of: name)
    return true
  }
}

/// The leaders in a state's past that set marks. They are those that record an `Epoch`. A stored state may have had others.
package struct MarkingLeaders: Sendable {
  private let epochs: [Epoch]
  /// Whether the leader that wrote the last applied entry sets marks.
  package let includeCurrent: Bool

  /// - Parameter term: the term of the last applied entry.
  package init(_ history: EpochHistory, term: Term) {
    epochs = history.epochs
    includeCurrent = epochs.last?.term == term
  }

  /// Whether they wrote every entry from `index` on.
  func haveLed(since index: LogIndex) -> Bool {
    guard includeCurrent, let first = epochs.lastIndex(where: { $0.start <= index }) else { return false }
    return zip(epochs[first...], epochs[(first + 1)...]).allSatisfy { $1.previousTerm == $0.term }
  }
}

/// The writer records of a state, told apart into pushes and marks.
package struct WriterRecords: Sendable {
  private let records: [KeyspaceName: KeyspaceWriter]

  package init(_ records: [KeyspaceName: KeyspaceWriter]) { self.records = records }

  /// The push that holds a keyspace. It may have timed out.
  package func writer(of keyspace: KeyspaceName) -> KeyspaceWriter? { records[keyspace] }

  package func mark(of keyspace: KeyspaceName) -> PushMark? {
    let name = PushMark.recordName(of: keyspace)
    return records[name].flatMap { PushMark($0, of: name) }
  }

  package var marks: [PushMark] { records.compactMap { PushMark($0.value, of: $0.key) } }

  package var pushes: [KeyspaceName: KeyspaceWriter] {
    records.filter { Epoch($0.value, of: $0.key) == nil && PushMark($0.value, of: $0.key) == nil }
  }

  /// Whether a keyspace has no mark, although its writer may have changed it under a leader that sets none.
  package func hasUnmarkedPush(to keyspace: KeyspaceName, _ leaders: MarkingLeaders) -> Bool {
    records[keyspace].map { !leaders.haveLed(since: $0.fence) } == true && mark(of: keyspace) == nil
  }

  /// - Parameter keyspace: `nil` if it does not exist. A mark may outlive a dropped keyspace for a moment.
  package func pushState(of keyspace: KeyspaceRecord?, controls: ControlTable, _ leaders: MarkingLeaders)
    -> PushState
  {
    guard let keyspace, keyspace.kind == .directory else { return .finished }
    if hasUnmarkedPush(to: keyspace.name, leaders) { return .running }
    guard mark(of: keyspace.name) != nil else { return leaders.includeCurrent ? .finished : .unknown }
    let isHeld = records[keyspace.name] != nil || controls.mirror(of: keyspace.name) != nil
    return isHeld ? .running : .unfinished
  }
}
