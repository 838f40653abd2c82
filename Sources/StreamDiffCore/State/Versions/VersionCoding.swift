// The stored and logged forms of versions. Integers are little-endian, and these fields recur:
//
//     optional    0, or 1 | the field
//     text, key   length u16 | bytes
//     list        count u16 | the fields
//     position    root 32 | entries u64 | bytes u64
//     note        session 16 | time u64 | writer text | message text
//     identity    root 32 | filters 32
//     condition   0 any | 1 absent | 2, root 32
//
// Each decoder accepts only the bytes that its encoder produces.

extension VersionRecord {
  /// `number u64 | position | index u64 | optional replaced u64 | note | adopted u8 | unfinished push u8
  /// | optional reverted u64 | list of tag texts`, and then the list of former tags unless it is empty
  package func encode() -> [UInt8] {
    var writer = VersionFields()
    writer.add(number.rawValue)
    writer.add(position)
    writer.add(index.rawValue)
    writer.optional(replaced) { $0.add($1.rawValue) }
    writer.add(note)
    writer.add(isAdopted)
    writer.add(hasUnfinishedPush)
    writer.optional(reverted) { $0.add($1.rawValue) }
    writer.list(tags) { $0.add($1.description) }
    if !formerTags.isEmpty { writer.list(formerTags) { $0.add($1.description) } }
    return writer.bytes
  }

  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let number = reader.version(), let position = reader.position(), let index = reader.index(),
      let replaced = reader.optional({ $0.index() }), let note = reader.note(), let isAdopted = reader.flag(),
      let isUnfinished = reader.flag(),
      let reverted = reader.optional({ $0.version() }), let tags = reader.list(.u16, { $0.tag() })
    else { return nil }
    self.init(number: number, position: position, index: index, note: note, reverted: reverted, tags: tags)
    self.replaced = replaced
    self.isAdopted = isAdopted
    hasUnfinishedPush = isUnfinished
    formerTags = reader.list(.u16) { $0.tag() } ?? []
    guard encode() == bytes else { return nil }
  }
}

extension [TagMove] {
  /// A list of `optional from u64 | to u64 | index u64 | note | rollback u8`
  package func encode() -> [UInt8] {
    var writer = VersionFields()
    writer.list(self) { writer, move in
      writer.optional(move.from) { $0.add($1.rawValue) }
      writer.add(move.to.rawValue)
      writer.add(move.index.rawValue)
      writer.add(move.note)
      writer.add(move.isRollback)
    }
    return writer.bytes
  }

  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let moves = reader.list(.u16, { $0.move() }), moves.encode() == bytes else { return nil }
    self = moves
  }
}

extension VersionState {
  /// `since u64 | keep u64 | list of retained u64 | list of forgotten u64 | optional sweep | optional draft | optional job`
  ///
  ///     sweep   layer u64 | cursor key
  ///     draft   identity | session 16 | fence u64 | writer text
  ///     job     id u64 | optional cursor key | 1, note (adopt); 2 (discard); 3, version u64, note (revert)
  package func encode() -> [UInt8] {
    var writer = VersionFields()
    writer.add(since.rawValue)
    writer.add(UInt64(keep))
    writer.list(retained) { $0.add($1.rawValue) }
    writer.list(forgotten) { $0.add($1.rawValue) }
    writer.optional(sweep) { writer, sweep in
      writer.add(sweep.layer.rawValue)
      writer.bytes.append(sweep.cursor, prefix: .u16)
    }
    writer.optional(draft) { writer, draft in
      writer.add(draft.identity)
      writer.bytes += draft.session.bytes
      writer.add(draft.fence.rawValue)
      writer.add(draft.writer)
    }
    writer.optional(job) { $0.add($1) }
    return writer.bytes
  }

  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let since = reader.index(), let keep = reader.count(), 1...VersionLimits.versions ~= keep,
      let retained = reader.list(.u16, { $0.version() }), let forgotten = reader.list(.u16, { $0.version() }),
      let sweep = reader.optional({ $0.sweep() }), let draft = reader.optional({ $0.draft() }),
      let job = reader.optional({ $0.job() })
    else { return nil }
    self.init(since: since)
    self.keep = keep
    self.retained = retained
    self.forgotten = forgotten
    self.sweep = sweep
    self.draft = draft
    self.job = job
    guard encode() == bytes else { return nil }
  }
}

extension VersionCommand {
  /// `keyspace text | time u64 | action u8 | …`
  ///
  ///     1 enable    keyspace kind u8 | note
  ///     2 begin     session 16 | resumes u8 | keyspace kind u8 | writer text | identity | condition | optional tag text
  ///     3 publish   note | fence u64 | last ordinal u64 | position | condition | optional tag text
  ///                 | optional `MirrorPosition`
  ///     4 tag       selector text | tag text | moves u8
  ///     5 untag     tag text
  ///     6 keep      count i64
  ///     7 revert    selector text | condition | note
  ///     8 discard   interrupts u8
  ///     9 step      work u8 | records u16 | bytes u32
  ///     10 finish   job u64 | position
  ///     11 move     tag text | optional selector text | condition text ("", "none" or a version) | note
  ///     12 publish  as 3, and the tag moves
  ///     13 batches  `BatchChange`
  ///     14 amend    length u32 | `ReleaseLedger`
  func encode() -> [UInt8] {
    var writer = VersionFields()
    writer.add(keyspace.description)
    writer.add(time.milliseconds)
    switch action {
    case .enable(let kind, let note):
      writer.bytes += [1, kind.rawValue]
      writer.add(note)
    case .begin(let opening):
      writer.bytes += [2] + opening.session.bytes
      writer.add(opening.resumes)
      writer.bytes.append(opening.kind.rawValue)
      writer.add(opening.writer)
      writer.add(opening.identity)
      writer.add(opening.condition)
      writer.optional(opening.tag) { $0.add($1.description) }
    case .publish(let publication):
      writer.bytes.append(publication.movesTag ? 12 : 3)
      writer.add(publication.note)
      writer.add(publication.fence.rawValue)
      writer.add(publication.lastOrdinal.rawValue)
      writer.add(publication.position)
      writer.add(publication.condition)
      writer.optional(publication.tag) { $0.add($1.description) }
      writer.optional(publication.mirrorPosition) { $0.bytes += $1.encode() }
    case .tag(let selector, let tag, let moves):
      writer.bytes.append(4)
      writer.add(selector.description)
      writer.add(tag.description)
      writer.add(moves)
    case .untag(let tag):
      writer.bytes.append(5)
      writer.add(tag.description)
    case .move(let change):
      writer.bytes.append(11)
      writer.add(change)
    case .batches(let change):
      writer.bytes.append(13)
      writer.add(change)
    case .amend(let amendment):
      writer.bytes.append(14)
      writer.bytes.append(amendment.ledger.encode(), prefix: .u32)
    case .keep(let count):
      writer.bytes.append(6)
      writer.add(UInt64(truncatingIfNeeded: count))
    case .revert(let selector, let condition, let note):
      writer.bytes.append(7)
      writer.add(selector.description)
      writer.add(condition)
      writer.add(note)
    case .discard(let interrupts):
      writer.bytes.append(8)
      writer.add(interrupts)
    case .step(let work, let size):
      writer.bytes += [9, work.rawValue]
      writer.bytes.append(littleEndian: size.records)
      writer.bytes.append(littleEndian: size.bytes)
    case .finish(let job, let position):
      writer.bytes.append(10)
      writer.add(job.rawValue)
      writer.add(position)
    }
    return writer.bytes
  }

  init?(decoding bytes: ArraySlice<UInt8>) {
    var reader = LittleEndianReader(bytes)
    guard let keyspace = reader.text(.u16).flatMap({ KeyspaceName($0) }), let time = reader.u64(),
      let action = reader.action()
    else { return nil }
    self.init(keyspace, action)
    self.time = LogTime(milliseconds: time)
    guard encode()[...] == bytes else { return nil }
  }
}

/// Writes the fields of versions and rollouts.
struct VersionFields {
  var bytes: [UInt8] = []

  mutating func add(_ number: UInt64) { bytes.append(littleEndian: number) }
  mutating func add(_ flag: Bool) { bytes.append(flag: flag) }
  mutating func add(_ text: String) { bytes.append(Array(text.utf8), prefix: .u16) }
  mutating func add(_ identity: DraftIdentity) { bytes += identity.root.bytes + identity.filters.bytes }

  mutating func add(_ position: KeyspacePosition) {
    bytes += position.root.bytes
    add(UInt64(position.entries))
    add(UInt64(position.bytes))
  }

  mutating func add(_ note: VersionNote) {
    bytes += note.session.bytes
    add(note.time)
    add(note.writer)
    add(note.message)
  }

  mutating func add(_ change: TagChange) {
    add(change.tag.description)
    optional(change.target) { $0.add($1.description) }
    add(change.condition.text)
    add(change.note)
  }

  mutating func add(_ condition: RootCondition) {
    switch condition {
    case .any: bytes.append(0)
    case .absent: bytes.append(1)
    case .root(let root): bytes += [2] + root.bytes
    }
  }

  mutating func add(_ job: VersionJob) {
    add(job.id.rawValue)
    optional(job.cursor) { $0.bytes.append($1, prefix: .u16) }
    switch job.goal {
    case .adopt(let note):
      bytes.append(1)
      add(note)
    case .discard: bytes.append(2)
    case .revert(let target, let note):
      bytes.append(3)
      add(target.rawValue)
      add(note)
    }
  }

  mutating func optional<Field>(_ field: Field?, _ write: (inout Self, Field) -> Void) {
    add(field != nil)
    if let field { write(&self, field) }
  }

  mutating func list<Field>(_ fields: [Field], _ write: (inout Self, Field) -> Void) {
    bytes.append(littleEndian: UInt16(fields.count))
    for field in fields { write(&self, field) }
  }
}

/// Each of these returns `nil` if the bytes end early or the field is invalid.
extension LittleEndianReader {
  fileprivate mutating func count() -> Int? { u64().flatMap { Int(exactly: $0) } }
  mutating func tag() -> VersionTag? { text(.u16).flatMap { VersionTag($0) } }
  fileprivate mutating func selector() -> VersionSelector? { text(.u16).flatMap { VersionSelector($0) } }
  fileprivate mutating func kind() -> KeyspaceKind? { u8().flatMap { KeyspaceKind(rawValue: $0) } }

  fileprivate mutating func index() -> LogIndex? {
    u64().flatMap { $0 <= LogIndex.maximum.rawValue ? LogIndex($0) : nil }
  }

  fileprivate mutating func version() -> VersionNumber? {
    u64().flatMap { 1...VersionNumber.maximum.rawValue ~= $0 ? VersionNumber($0) : nil }
  }

  fileprivate mutating func position() -> KeyspacePosition? {
    guard let root = digest(), let entries = count(), let bytes = count() else { return nil }
    return KeyspacePosition(root: root, entries: entries, bytes: bytes)
  }

  mutating func note() -> VersionNote? {
    guard let session = id(SessionID.self), let time = u64(), let writer = text(.u16),
      let message = text(.u16)
    else {
      return nil
    }
    return VersionNote(session: session, time: time, writer: writer, message: message)
  }

  fileprivate mutating func identity() -> DraftIdentity? {
    guard let root = digest(), let filters = digest() else { return nil }
    return DraftIdentity(root: root, filters: filters)
  }

  fileprivate mutating func condition() -> RootCondition? {
    switch u8() {
    case 0: .any
    case 1: .absent
    case 2: digest().map { .root($0) }
    default: nil
    }
  }

  fileprivate mutating func sweep() -> VersionState.Sweep? {
    guard let layer = version(), let cursor = field(.u16) else { return nil }
    return VersionState.Sweep(layer: layer, cursor: cursor)
  }

  fileprivate mutating func draft() -> Draft? {
    guard let identity = identity(), let session = id(SessionID.self), let fence = index(),
      let writer = text(.u16)
    else {
      return nil
    }
    return Draft(identity: identity, session: session, fence: fence, writer: writer)
  }

  fileprivate mutating func job() -> VersionJob? {
    guard let id = index(), let cursor = optional({ $0.field(.u16) }) else { return nil }
    switch u8() {
    case 1: return note().map { VersionJob(id: id, goal: .adopt($0), cursor: cursor) }
    case 2: return VersionJob(id: id, goal: .discard, cursor: cursor)
    case 3:
      guard let target = version(), let note = note() else { return nil }
      return VersionJob(id: id, goal: .revert(to: target, note), cursor: cursor)
    default: return nil
    }
  }

  fileprivate mutating func opening() -> DraftOpening? {
    guard let session = id(SessionID.self), let resumes = flag(), let kind = kind(), let writer = text(.u16),
      let identity = identity(), let condition = condition(), let tag = optional({ $0.tag() })
    else { return nil }
    return DraftOpening(
      session: session, resumes: resumes, kind: kind, writer: writer, identity: identity,
      condition: condition,
      tag: tag)
  }

  fileprivate mutating func publication() -> Publication? {
    guard let note = note(), let fence = index(), let ordinal = u64(), let position = position(),
      let condition = condition(), let tag = optional({ $0.tag() }),
      let mirrored = optional({ $0.take(MirrorPosition.byteCount).flatMap { MirrorPosition(decoding: $0) } })
    else { return nil }
    var publication = Publication(
      note: note, fence: fence, lastOrdinal: Ordinal(ordinal), position: position, condition: condition,
      tag: tag)
    publication.mirrorPosition = mirrored
    return publication
  }

  fileprivate mutating func move() -> TagMove? {
    guard let from = optional({ $0.version() }), let to = version(), let index = index(), let note = note(),
      let isRollback = flag()
    else { return nil }
    return TagMove(from: from, to: to, index: index, note: note, isRollback: isRollback)
  }

  mutating func tagChange() -> TagChange? {
    guard let tag = tag(), let target = optional({ $0.selector() }), let condition = text(.u16),
      let note = note()
    else { return nil }
    return TagChange(tag, to: target, if: TagChange.Condition(condition) ?? .any, note: note)
  }

  fileprivate mutating func action() -> VersionCommand.Action? {
    switch u8() {
    case 1:
      guard let kind = kind(), let note = note() else { return nil }
      return .enable(kind, note)
    case 2: return opening().map { .begin($0) }
    case 3: return publication().map { .publish($0) }
    case 4:
      guard let selector = selector(), let tag = tag(), let moves = flag() else { return nil }
      return .tag(selector, tag, moves: moves)
    case 5: return tag().map { .untag($0) }
    case 6: return u64().map { .keep(Int(truncatingIfNeeded: $0)) }
    case 7:
      guard let selector = selector(), let condition = condition(), let note = note() else { return nil }
      return .revert(to: selector, condition, note)
    case 8: return flag().map { .discard(interrupts: $0) }
    case 9:
      guard let work = u8().flatMap({ VersionCommand.Work(rawValue: $0) }), let records = u16(),
        let bytes = u32()
      else { return nil }
      return .step(work, VersionCommand.StepSize(records: records, bytes: bytes))
    case 10:
      guard let job = index(), let position = position() else { return nil }
      return .finish(job: job, position)
    case 11: return tagChange().map { .move($0) }
    case 12:
      guard var publication = publication(), publication.tag != nil else { return nil }
      publication.movesTag = true
      return .publish(publication)
    case 13: return batchChange().map { .batches($0) }
    case 14: return field(.u32).flatMap { ReleaseLedger(decoding: $0) }.map { .amend(LedgerAmendment($0)) }
    default: return nil
    }
  }

  /// - Returns: `.some(nil)` for a field that is absent.
  mutating func optional<Field>(_ read: (inout Self) -> Field?) -> Field?? {
    guard let isPresent = flag() else { return .none }
    guard isPresent else { return .some(nil) }
    guard let field = read(&self) else { return .none }
    return .some(field)
  }
}
