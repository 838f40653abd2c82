/// The commands of an atomic push: begin a draft, write it, publish it.
extension StateMachine {
  mutating func begin<T: StateTransaction>(
    _ opening: DraftOpening, of versioned: inout VersionedKeyspace, time: LogTime, at index: LogIndex,
    _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    let name = versioned.name
    let versions = try transaction.versions(in: versioned.history)
    if opening.resumes, let version = versions.version(publishedBy: opening.session) {
      return .published(version, isNew: false)
    }
    guard versioned.keyspace.kind == opening.kind else {
      return .refused(.wrongKind(name, is: versioned.keyspace.kind))
    }
    if let refusal = transaction.mirrorRefusal(toChange: name, by: opening.session) {
      return .refused(refusal)
    }
    guard versioned.state.acceptsDraft else { return versioned.refused(.jobRunning) }
    let head = versions.last
    if let reason = opening.condition.refusal(head: head?.conditionRoot) { return versioned.refused(reason) }
    let unchanged = head?.root == opening.identity.root ? head?.number : nil
    if let reason = opening.tag.flatMap({ versions.refusal(toAdd: $0, to: unchanged) }) {
      return versioned.refused(reason)
    }
    if let refusal = try transaction.writerRefusal(of: name, to: opening.session, time: time) {
      return .refused(refusal)
    }
    if let draft = versioned.state.draft, draft.session != opening.session, draft.identity != opening.identity
    {
      return versioned.refused(.abandonedDraft)
    }
    var session = SessionOpening(opening.session, resumes: opening.resumes)
    session.time = time
    let outcome = try open(session, at: index, &transaction)
    guard case .opened = outcome else { return outcome }
    try endTurn(ofWriterOf: name, unless: opening.session, &transaction)
    let writer = KeyspaceWriter(session: opening.session, fence: index, name: opening.writer)
    try transaction.setWriter(writer, of: name)
    versioned.state.draft = Draft(
      identity: opening.identity, session: opening.session, fence: index, writer: opening.writer)
    return outcome
  }

  /// Applies a batch of the draft's session, and saves what it replaces.
  mutating func write<T: StateTransaction>(
    draft batch: OperationBatch, skipping skipped: Int, to transaction: inout T
  ) throws(T.StoreError) -> Decision {
    guard var versioned = try transaction.versioned(batch.keyspace), let draft = versioned.state.draft,
      draft.session == batch.session, draft.fence == batch.fence
    else { return .refused(.version(batch.keyspace, .draftLost)) }
    guard !batch.usesDeadlines else { return .refused(.version(batch.keyspace, .deadlines)) }
    guard versioned.state.head != nil else { return try write(batch, skipping: skipped, to: &transaction) }
    let keyspace = versioned.keyspace
    guard keyspace.kind == batch.kind else { return .refused(.wrongKind(batch.keyspace, is: keyspace.kind)) }
    if let keys = batch.operations.insertedKeys {
      transaction.expectAbsence(from: keys.first, through: keys.last, in: keyspace)
    }
    let bytes = batch.operations.bytes.span
    var digests = PutDigests(of: batch.operations, skipping: skipped)
    var conflicts: [Ordinal] = []
    for (offset, operation) in batch.operations.enumerated().dropFirst(skipped) {
      let key = bytes.extracting(operation.key)
      let value = bytes.extracting(operation.value)
      let old = try transaction.digest(of: key, in: keyspace)
      guard operation.expectation.holds(for: old) else {
        conflicts.append(batch.firstOrdinal + UInt64(offset))
        continue
      }
      let new = operation.kind == .put ? digests.digest(of: operation, in: bytes, using: &hasher) : nil
      guard new != old else { continue }
      try versioned.preserve([UInt8](copying: key), digest: old, in: &transaction, &hasher)
      if let new {
        try transaction.put(key: key, value: value, digest: new, in: keyspace)
      } else {
        try transaction.delete(key: key, in: keyspace)
      }
    }
    try versioned.saveSizes(to: &transaction, &hasher)
    return .decided(conflicts: conflicts)
  }

  /// Apply knows no roots. It trusts the publication's root because only the draft's session can have changed the entries,
  /// and that session has written nothing since the root was computed.
  mutating func publish<T: StateTransaction>(
    _ publication: Publication, in versioned: inout VersionedKeyspace, at index: LogIndex,
    _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    let id = publication.note.session
    let versions = try transaction.versions(in: versioned.history)
    // A push completes the content of an unfinished one with a new version, even if it changes nothing.
    let unchanged = versions.last.flatMap {
      $0.root == publication.position.root && !$0.hasUnfinishedPush ? $0 : nil
    }
    let session = try transaction.session(id)
    let isCurrent = session?.fence == publication.fence && session?.lastOrdinal == publication.lastOrdinal
    guard let draft = versioned.state.draft, draft.session == id, draft.fence == publication.fence else {
      // A repetition finds its version, or the head if it added none.
      let own = versions.last { $0.note.session == id && $0.index > publication.fence }
      guard let version = own ?? (isCurrent ? unchanged : nil), version.root == publication.position.root
      else { return versioned.refused(.draftLost) }
      return .published(version, isNew: false)
    }
    guard isCurrent else { return versioned.refused(.draftLost) }
    if let reason = publication.condition.refusal(head: versions.last?.conditionRoot) {
      return versioned.refused(reason)
    }
    var version =
      unchanged
      ?? VersionRecord(
        number: versioned.nextNumber, position: publication.position, index: index, note: publication.note)
    var retained = versions
    if let tag = publication.tag, publication.movesTag {
      guard let moved = (unchanged == nil ? versions + [version] : versions).moving(tag, to: version.number)
      else { return versioned.refused(.tooManyTags) }
      let move = TagMove(
        from: versions.version(.tag(tag))?.number, to: version.number, index: index, note: publication.note,
        isRollback: false)
      try versioned.record(move, of: tag, from: versions, to: moved, in: &transaction, &hasher)
      (retained, version) = (Array(moved.prefix(versions.count)), moved[moved.count - 1])
    } else if let tag = publication.tag {
      if let reason = versions.refusal(toAdd: tag, to: unchanged?.number) { return versioned.refused(reason) }
      if version.add(tag), unchanged != nil { try versioned.save(version, to: &transaction, &hasher) }
    }
    try transaction.setWriter(nil, of: versioned.name)
    if let position = publication.mirrorPosition {
      transaction.advanceMirror(of: versioned.name, to: position, by: id)
    }
    guard unchanged == nil else {
      versioned.state.draft = nil
      if publication.movesTag { try versioned.forgetExpired(of: retained, in: &transaction) }
      return .published(version, isNew: false)
    }
    try versioned.add(version, after: retained, to: &transaction, &hasher)
    return .published(version, isNew: true)
  }

  /// Revokes the keyspace's writer, so that its operations in flight are refused.
  func endTurn<T: StateTransaction>(
    ofWriterOf name: KeyspaceName, unless session: SessionID? = nil, _ transaction: inout T
  ) throws(T.StoreError) {
    guard let writer = try transaction.writer(of: name), writer.session != session else { return }
    _ = try leave(WriterLeave(name, session: writer.session, fence: writer.fence), &transaction)
  }
}

extension StateTransaction {
  /// Refuses a command while a session other than `session` is the keyspace's active writer.
  mutating func writerRefusal(of name: KeyspaceName, to session: SessionID? = nil, time: LogTime)
    throws(StoreError) -> StateMachine.Refusal?
  {
    guard let writer = try writer(of: name), writer.session != session else { return nil }
    let record = try self.session(writer.session)
    return try sessionTable().isWriting(writer, record: record, now: time)
      ? .busy(name, writer: writer.name) : nil
  }
}

extension Expectation {
  /// - Parameter digest: the digest of the key's entry; `nil` if the key is absent.
  func holds(for digest: Digest?) -> Bool {
    switch self {
    case .any: true
    case .absent: digest == nil
    case .digest(let expected): digest == expected
    }
  }
}

extension OperationBatch {
  /// Splits a batch of a draft, so that each part copies about `VersionLimits.copiedBytes` of old values at most. Otherwise
  /// a small entry with 1,024 deletions could make every replica copy 1 GiB in one write.
  /// - Parameter storedBytes: the size of the value that a key has now; 0 if it has none.
  package func splitByReplacedBytes<Failure: Error>(_ storedBytes: ([UInt8]) throws(Failure) -> Int)
    throws(Failure) -> [OperationBatch]
  {
    guard operations.count * Limits.valueBytes > VersionLimits.copiedBytes, !usesDeadlines else {
      return [self]
    }
    var parts: [OperationBatch] = []
    var part = self
    var (start, count, replaced) = (0, 0, 0)
    for operation in operations {
      count += 1
      if operation.expectation != .absent {
        replaced += try storedBytes(Array(operations.bytes[operation.key]))
      }
      let isLast = operation.end == operations.bytes.count
      if isLast, parts.isEmpty { return [self] }
      guard isLast || replaced >= VersionLimits.copiedBytes else { continue }
      part.operations = EncodedOperations(
        checked: Array(operations.bytes[start..<operation.end]), count: count)
      part.operations.hasVerifiedPieces = operations.hasVerifiedPieces
      parts.append(part)
      part.firstOrdinal = part.firstOrdinal + UInt64(count)
      (start, count, replaced) = (operation.end, 0, 0)
    }
    return parts
  }
}
