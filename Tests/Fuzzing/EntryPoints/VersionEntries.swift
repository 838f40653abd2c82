import StreamDiffCore

extension EntryPoints {
  /// The entries of a history keyspace, and what users type to name a version.
  static let versionRecords = EntryPoint("version-records", seeds: { VersionSamples.records }) {
    input, seen in
    if let record = VersionRecord(decoding: input) {
      seen.note(count: record.tags.count)
      try require(record.encode() == input, "a version record changes when it is encoded")
    }
    if let state = VersionState(decoding: input) {
      seen.note(count: state.layers(from: .first).count)
      try require(state.encode() == input, "a state changes when it is encoded")
    }
    if let moves = [TagMove](decoding: input) {
      seen.note(count: moves.count)
      try require(moves.encode() == input, "the moves of a tag change when they are encoded")
    }
    if let rollout = BatchRollout(decoding: input) {
      seen.note(count: BatchProgress(rollout).summary.utf8.count)
      try require(rollout.encode() == input, "a rollout changes when it is encoded")
    }
    if let ledger = ReleaseLedger(decoding: input) {
      seen.note(count: ledger.withdrawals.count)
      try require(ledger.encode() == input, "a ledger changes when it is encoded")
      var merged = ReleaseLedger()
      merged.merge(ledger)
      try require(ReleaseLedger(decoding: merged.encode()) == merged, "a merged ledger cannot be read")
    }
    if let record = UndoRecord(decoding: input) {
      seen.note(count: record.valueBytes ?? 0)
      try require(record.encode() == input, "an undo record changes when it is encoded")
    }
    if let selector = VersionSelector(String(decoding: input, as: UTF8.self)) {
      seen.note("selector")
      try require(VersionSelector(selector.description) == selector, "a selector changes when it is printed")
    }
  }

  /// Log entries of a versioned keyspace. Whatever they are, a retained version keeps its entries.
  static let versionLog = EntryPoint("version-log", shape: .parts, seeds: { [VersionSamples.log] }) {
    input, seen in
    var machine = StateMachine()
    var store = MapStore()
    store.featureLevel = .ledger
    var known: [LogIndex: [[UInt8]: [UInt8]]] = [:]
    for (index, part) in Shape.parts.split(input).enumerated() {
      guard let command = try? Command(decoding: Array(part.dropFirst(2))) else { continue }
      if case .published(_, let isNew) = machine.apply(command, at: LogIndex(UInt64(index) + 1), to: &store) {
        seen.note(isNew ? "new version" : "existing version")
      }
      guard let keyspace = store.keyspace(named: .default),
        let history = store.keyspace(named: KeyspaceName.default.history)
      else { continue }
      let state = store.versionState(in: history)
      seen.note(count: state.forgotten.count)
      for version in store.versions(in: history) {
        var entries = store.contents[keyspace.id]?.values ?? [:]
        let layers = state.layers(from: version.number)
        for (key, record) in store.undoRecords(layers: layers, from: [], limit: .max, in: history).records {
          entries[key] = store.oldValue(of: record, in: history)
        }
        try require(
          known.updateValue(entries, forKey: version.index) ?? entries == entries, "a version has changed")
      }
    }
  }
}

private enum VersionSamples {
  /// Two pushes, a revert, two moves of a tag, a discarded draft, and the forgetting of a version between two others.
  static var commands: [Command] {
    guard let tag = VersionTag("stable") else { preconditionFailure("an invalid tag") }
    var commands: [Command] = []
    func add(_ actions: VersionCommand.Action...) {
      commands += actions.map { .version(VersionCommand(.default, $0)) }
    }
    func note(_ number: UInt8) -> VersionNote {
      VersionNote(session: SessionID(high: 1, low: UInt64(number)), time: 5, writer: "a", message: "b")
    }
    func position(_ number: UInt8) -> KeyspacePosition {
      KeyspacePosition(root: MapContent.numbered(Int(number)).tree.root, entries: 2, bytes: 3)
    }
    func write(_ number: UInt8) -> Publication {
      let session = note(number).session
      let identity = DraftIdentity(root: position(number).root, options: [])
      add(.begin(DraftOpening(session: session, kind: .plain, writer: "a", identity: identity)))
      let fence = LogIndex(UInt64(commands.count))
      let operations = [
        Operation(key: [0], change: .put(value: Array(repeating: number, count: number == 1 ? 1001 : 1))),
        Operation(key: [number], change: .put(value: [number])),
      ]
      let batch = OperationBatch(
        keyspace: .default, kind: .plain, session: session, fence: fence,
        operations: (try? EncodedOperations(operations)) ?? .none)
      commands.append(.draft(batch))
      return Publication(
        note: note(number), fence: fence, lastOrdinal: Ordinal(2), position: position(number))
    }
    add(.enable(.plain, note(1)))
    add(.publish(write(1)), .tag(.number(.first), tag, moves: false))
    add(.publish(write(2)), .revert(to: .tag(tag), .any, note(3)))
    add(.step(.revert), .finish(job: LogIndex(UInt64(commands.count)), position(1)))
    add(.move(TagChange(tag, to: .number(VersionNumber(2)), if: .version(.first), note: note(5))))
    add(.move(TagChange(tag, to: nil, note: note(6))))
    let candidate = TagChange(tag, to: .number(VersionNumber(2)), note: note(7))
    add(.batches(BatchChange(.release(candidate, BatchPolicy(size: .percent(25))))))
    var cursor = BatchRollout.Cursor()
    cursor.places = 1...2
    for step in [BatchStep.open(cursor), .halt(.init(.failed, name: "web", detail: "exit 1")), .finish] {
      add(.batches(BatchChange(.step(tag, revision: LogIndex(UInt64(commands.count)), step, time: 0))))
    }
    var ledger = ReleaseLedger()
    ledger.setKeptBack([".env", "*.log"], by: position(1).root)
    add(.amend(LedgerAmendment(ledger)))
    _ = write(4)
    add(.discard(interrupts: true), .step(.discard), .keep(1), .step(.forget), .untag(tag), .step(.forget))
    return commands
  }

  static var log: [UInt8] { commands.flatMap { Shape.parts.part($0.encode()) } }

  /// Every value that the history holds at some point of `commands`.
  static var records: [[UInt8]] {
    var machine = StateMachine()
    var store = MapStore()
    store.featureLevel = .ledger
    var values: Set<[UInt8]> = [Array("v12".utf8), Array("release-1.2".utf8)]
    for (index, command) in commands.enumerated() {
      _ = machine.apply(command, at: LogIndex(UInt64(index) + 1), to: &store)
      for content in store.contents.values { values.formUnion(content.values.values) }
    }
    return values.sorted { $0.lexicographicallyPrecedes($1) }
  }
}
