import StreamDiffCore
import StreamDiffStorage

/// A versioned directory in a state without packs. It chooses a random log of pushes, reverts and discards, and shows what
/// every other layout has to make of it.
struct VersionedSite {
  static let name = KeyspaceName("site") ?? .default
  private static let files = 6

  let store: StateStore
  /// The command at index 1 comes first.
  private(set) var log: [Command] = []
  /// The state after each command.
  private(set) var views: [StateView] = []
  /// Every piece that was pushed.
  private(set) var pieces: [FilePiece] = []
  private var random: SeededRandom
  /// The session of the open draft.
  private var draft: (note: VersionNote, fence: LogIndex, lastOrdinal: Ordinal)?

  init(seed: UInt64) throws {
    store = try StateStore.open(on: MemoryEngine("reference", opening: EngineImage()))
    random = SeededRandom(seed: seed)
    try append(.featureLevel(.versions))
    try append(.enable(.directory, note()))
    try append(.keep(3))
  }

  /// Adds one command to the log.
  mutating func advance() throws {
    guard let state = try store.storedVersions(of: Self.name)?.state else { throw Broken("no site exists") }
    if let work = state.pendingWork {
      try append(.step(work, .init(records: UInt16(1 + random.below(8)), bytes: 10_000)))
    } else if let job = state.job {
      try append(.finish(job: job.id, position()))
    } else if draft != nil {
      try continueDraft(hasHead: state.head != nil)
    } else if let target = state.retained.dropLast().randomElement(using: &random), random.oneIn(2) {
      try append(.revert(to: .number(target), .any, note()))
    } else {
      let note = note()
      let identity = DraftIdentity(root: SHA256.digest(random.bytes(8)), options: [])
      let opening = DraftOpening(
        session: note.session, kind: .directory, writer: "client", identity: identity)
      guard case .opened(let session) = try append(.begin(opening)) else { throw Broken("no draft begins") }
      draft = (note, session.fence, session.lastOrdinal)
      try writeDraft()
    }
  }

  private mutating func continueDraft(hasHead: Bool) throws {
    guard let open = draft, !random.oneIn(3) else { return try writeDraft() }
    draft = nil
    if hasHead, random.oneIn(4) {
      try append(.discard(interrupts: true))
    } else {
      let publication = Publication(
        note: open.note, fence: open.fence, lastOrdinal: open.lastOrdinal, position: try position())
      try append(.publish(publication))
    }
  }

  /// Deletes some pieces, and puts new ones or ones that were there before.
  private mutating func writeDraft() throws {
    guard let open = draft, let view = views.last?.stored, let keyspace = view.keyspace(named: Self.name)
    else {
      throw Broken("no draft is open")
    }
    let present = try view.digests(in: keyspace, ranges: [([], nil)]).map(\.key)
    var operations = present.filter { _ in random.oneIn(2) }.map { Operation(key: $0, change: .delete) }
    for _ in 0...random.below(4) {
      let former = random.oneIn(4) ? pieces.suffix(10).randomElement(using: &random) : nil
      let piece = former ?? FilePiece(ofFile: random.below(Self.files), using: &random)
      if former == nil { pieces.append(piece) }
      operations.append(Operation(key: piece.key, change: .put(value: piece.value)))
    }
    let batch = OperationBatch(
      keyspace: Self.name, kind: .directory, session: open.note.session, firstOrdinal: open.lastOrdinal + 1,
      fence: open.fence, operations: try EncodedOperations(operations))
    guard case .advanced(let advance) = try append(.draft(batch)) else { throw Broken("no draft is written") }
    draft?.lastOrdinal = advance.record.lastOrdinal
  }

  private mutating func note() -> VersionNote {
    VersionNote(session: SessionID(high: 1, low: random.next()), time: 0, writer: "client")
  }

  private func position() throws -> KeyspacePosition {
    let view = try store.view().stored
    return try view.keyspace(named: Self.name).map(view.position) ?? .empty
  }

  @discardableResult
  private mutating func append(_ action: VersionCommand.Action) throws -> StateMachine.Outcome {
    try append(.version(VersionCommand(Self.name, action)))
  }

  @discardableResult
  private mutating func append(_ command: Command) throws -> StateMachine.Outcome {
    log.append(command)
    var machine = StateMachine()
    var transaction = try store.transaction()
    let index = LogIndex(UInt64(log.count))
    let outcome = try machine.apply(command, at: index, to: &transaction)
    if case .refused(let reason) = outcome { throw Broken("a command is refused: \(reason)") }
    try store.commit(transaction, appliedIndex: index, term: Term(1))
    views.append(try store.view())
    return outcome
  }
}
