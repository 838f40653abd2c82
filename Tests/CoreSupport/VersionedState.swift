import StreamDiffCore
import Testing

typealias KeyValues = [[UInt8]: [UInt8]]

/// A state machine with one keyspace. It plays the parts of a pushing client, of the leader and of a reader.
final class VersionedState {
  /// A session that has begun a draft.
  struct Push {
    let session: SessionID
    let fence: LogIndex
    var lastOrdinal: Ordinal
  }

  static let name = SessionState.name

  var base = SessionState()
  private var sessions: UInt64 = 0

  init() throws { _ = try base.apply(.featureLevel(.versions)) }

  func copy() throws -> VersionedState {
    let copy = try VersionedState()
    copy.base = base.copy()
    copy.sessions = sessions
    return copy
  }

  /// Each command passes through its encoding.
  @discardableResult
  func apply(_ command: Command) throws -> StateMachine.Outcome {
    try base.apply(try Command(decoding: command.encode()))
  }

  @discardableResult
  func apply(_ action: VersionCommand.Action) throws -> StateMachine.Outcome {
    try apply(.version(VersionCommand(Self.name, action)))
  }

  func note(_ session: SessionID? = nil) -> VersionNote {
    sessions += 1
    return VersionNote(session: session ?? SessionID(high: 1, low: sessions), time: 1000, writer: "test")
  }

  // MARK: The client

  func opening(_ source: KeyValues, condition: RootCondition = .any, tag: VersionTag? = nil) -> DraftOpening {
    DraftOpening(
      session: note().session, kind: .plain, writer: "test",
      identity: DraftIdentity(root: Self.position(of: source).root, options: []), condition: condition,
      tag: tag)
  }

  func begin(_ opening: DraftOpening) throws -> Push {
    try apply(.enable(.plain, note(opening.session)))
    let outcome = try apply(.begin(opening))
    let record: SessionRecord? = if case .opened(let record) = outcome { record } else { nil }
    let opened = try #require(record, "\(outcome)")
    return Push(session: opened.id, fence: opened.fence, lastOrdinal: opened.lastOrdinal)
  }

  /// The operations that turn the stored entries into `source`.
  func operations(toReach source: KeyValues) -> [Operation] {
    let stored = stored
    return Set(stored.keys).union(source.keys).filter { stored[$0] != source[$0] }
      .sorted { KeyOrder.precedes($0, $1) }
      .map { Operation(key: $0, change: source[$0].map { .put(value: $0) } ?? .delete) }
  }

  @discardableResult
  func write(_ operations: [Operation], by push: inout Push) throws -> StateMachine.Outcome {
    let batch = OperationBatch(
      keyspace: Self.name, kind: .plain, session: push.session, firstOrdinal: push.lastOrdinal + 1,
      fence: push.fence, operations: try EncodedOperations(operations))
    let outcome = try apply(.draft(batch))
    if let advance = outcome.advance { push.lastOrdinal = advance.record.lastOrdinal }
    return outcome
  }

  func publication(of push: Push, condition: RootCondition = .any, tag: VersionTag? = nil) -> Publication {
    Publication(
      note: note(push.session), fence: push.fence, lastOrdinal: push.lastOrdinal,
      position: Self.position(of: stored),
      condition: condition, tag: tag)
  }

  func leave(_ push: Push) throws {
    try apply(.leave(WriterLeave(Self.name, session: push.session, fence: push.fence)))
  }

  /// A complete atomic push.
  @discardableResult
  func push(_ source: KeyValues, tag: VersionTag? = nil) throws -> StateMachine.Outcome {
    var push = try begin(opening(source))
    try write(operations(toReach: source), by: &push)
    return try apply(.publish(publication(of: push, tag: tag)))
  }

  // MARK: The leader

  /// Applies the next entry that a leader would propose.
  /// - Returns: `nil` if there is no work.
  func step(_ size: VersionCommand.StepSize = .init()) throws -> StateMachine.Outcome? {
    guard let state = try state() else { return nil }
    if let job = state.job, job.cursor == nil {
      return try apply(.finish(job: job.id, Self.position(of: stored)))
    }
    return try state.pendingWork.map { try apply(.step($0, size)) }
  }

  func finishWork() throws { while try step() != nil {} }

  // MARK: The reader

  var stored: KeyValues { base.store.values(of: Self.name) }
  var history: KeyspaceRecord? { base.store.records.first { $0.name == Self.name.history } }
  var historyEntries: KeyValues { base.store.values(of: Self.name.history) }

  func state() throws -> VersionState? { try history.map { try base.store.versionState(in: $0) } }
  func versions() throws -> [VersionRecord] { try history.map { try base.store.versions(in: $0) } ?? [] }
  func retained() throws -> [UInt64] { try versions().map(\.number.rawValue) }

  /// All records of these layers, read in pages.
  func records(of layers: [VersionNumber], pageSize: Int = 1000) throws -> [(
    key: [UInt8], record: UndoRecord
  )] {
    let history = try #require(history)
    var records: [(key: [UInt8], record: UndoRecord)] = []
    var next: [UInt8]? = []
    while let lower = next {
      let page = try base.store.undoRecords(layers: layers, from: lower, limit: pageSize, in: history)
      records += page.records
      next = page.next
    }
    return records
  }

  /// The entries of a version. Also checks that pages are in key order and agree with point lookups.
  func read(_ number: VersionNumber, pageSize: Int = 1000) throws -> KeyValues {
    let history = try #require(history)
    let layers = try #require(try state()).layers(from: number)
    let records = try records(of: layers, pageSize: pageSize)
    #expect(zip(records, records.dropFirst()).allSatisfy { KeyOrder.precedes($0.key, $1.key) })
    var entries = stored
    for (key, record) in records {
      let found = try base.store.undoRecord(of: key, layers: layers, in: history)
      #expect(found == record)
      entries[key] = try base.store.oldValue(of: record, in: history)
    }
    return entries
  }

  static func position(of entries: KeyValues) -> KeyspacePosition {
    let tree = Content(entries).tree
    return KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes)
  }
}

extension StateMachine.Outcome {
  var versionRefusal: VersionRefusal? {
    if case .refused(.version(_, let reason)) = self { reason } else { nil }
  }

  /// The number of the version, if the command added one.
  var newVersion: UInt64? {
    if case .published(let version, isNew: true) = self { version.number.rawValue } else { nil }
  }

  /// The number of the version, if the command found that it already existed.
  var existingVersion: UInt64? {
    if case .published(let version, isNew: false) = self { version.number.rawValue } else { nil }
  }
}
