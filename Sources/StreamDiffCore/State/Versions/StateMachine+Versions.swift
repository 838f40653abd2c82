/// The commands that start and end jobs, and those that change tags and retention.
extension StateMachine {
  mutating func apply<T: StateTransaction>(
    version command: VersionCommand, at index: LogIndex, to transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    let name = command.keyspace
    guard var versioned = try transaction.versioned(name) else {
      guard case .enable(let kind, let note) = command.action, transaction.featureLevel >= .versions else {
        return .refused(.version(name, .notVersioned))
      }
      return try enable(name, kind: kind, note, time: command.time, at: index, &transaction)
    }
    let before = versioned.state
    let outcome = try apply(command, to: &versioned, at: index, &transaction)
    if versioned.state != before { try versioned.save(to: &transaction, &hasher) }
    try versioned.saveSizes(to: &transaction, &hasher)
    return outcome
  }

  private mutating func apply<T: StateTransaction>(
    _ command: VersionCommand, to versioned: inout VersionedKeyspace, at index: LogIndex,
    _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    switch command.action {
    case .enable(let kind, _):
      let actual = versioned.keyspace.kind
      return actual == kind ? .none : .refused(.wrongKind(versioned.name, is: actual))
    case .begin(let opening):
      return try begin(opening, of: &versioned, time: command.time, at: index, &transaction)
    case .publish(let publication): return try publish(publication, in: &versioned, at: index, &transaction)
    case .tag(let selector, let tag, let moves):
      return try set(tag, on: selector, moves: moves, in: &versioned, &transaction)
    case .untag(let tag): return try set(tag, on: nil, moves: true, in: &versioned, &transaction)
    case .move(let change): return try move(change, in: &versioned, at: index, &transaction)
    case .batches(let change): return try apply(batches: change, to: &versioned, at: index, &transaction)
    case .amend(let amendment):
      try versioned.amendLedger(by: amendment.ledger, in: &transaction, &hasher)
      return .none
    case .keep(let count):
      guard 1...VersionLimits.versions ~= count else { return versioned.refused(.keepOutOfRange(count)) }
      versioned.state.keep = count
      try versioned.forgetExpired(of: try transaction.versions(in: versioned.history), in: &transaction)
      return .none
    case .revert(let selector, let condition, let note):
      return try revert(
        &versioned, to: selector, condition, note, time: command.time, at: index, &transaction)
    case .discard(let interrupts):
      return try discard(&versioned, interrupts: interrupts, time: command.time, at: index, &transaction)
    case .step(let work, let size):
      try versioned.step(work, size: size, in: &transaction, &hasher)
      return .none
    case .finish(let job, let position):
      guard versioned.state.job?.id == job, versioned.state.job?.cursor == nil else { return .none }
      return try finishJob(of: &versioned, position, at: index, &transaction)
    }
  }

  /// The root of existing content is computed after this entry, when nothing can change it any more.
  private mutating func enable<T: StateTransaction>(
    _ name: KeyspaceName, kind: KeyspaceKind, _ note: VersionNote, time: LogTime, at index: LogIndex,
    _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    let existing = try transaction.keyspace(named: name)
    if let existing, existing.kind != kind { return .refused(.wrongKind(name, is: existing.kind)) }
    guard transaction.controls.migration(of: name) == nil else {
      return .refused(.control("keyspace \(name) has a migration: finish it before an atomic push"))
    }
    if let refusal = transaction.mirrorRefusal(toChange: name, by: note.session) { return .refused(refusal) }
    if let refusal = try transaction.writerRefusal(of: name, to: note.session, time: time) {
      return .refused(refusal)
    }
    guard try !transaction.hasDeadlines(name) else { return .refused(.version(name, .deadlines)) }
    try transaction.removeDeadlineIndex(of: name)
    var state = VersionState(since: index)
    if existing != nil {
      // The first version has a session of its own, so that a retry of the push does not take it for its result.
      let adopted = VersionNote(
        session: SessionID(high: 0, low: index.rawValue), time: note.time, writer: note.writer,
        message: note.message)
      state.job = VersionJob(id: index, goal: .adopt(adopted), cursor: nil)
    } else {
      _ = try transaction.removePushMark(of: name)
    }
    let keyspace = try keyspace(name, kind, &transaction)
    let history = try transaction.createKeyspace(name.history, kind: .plain)
    try VersionedKeyspace(keyspace: keyspace, history: history, state: state).save(to: &transaction, &hasher)
    return .none
  }

  /// - Parameter selector: `nil` removes the tag.
  private mutating func set<T: StateTransaction>(
    _ tag: VersionTag, on selector: VersionSelector?, moves: Bool, in versioned: inout VersionedKeyspace,
    _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    let before = try transaction.versions(in: versioned.history)
    guard let subject = before.version(selector ?? .tag(tag)) else {
      return versioned.refused(.unknownVersion(selector ?? .tag(tag)))
    }
    var versions = before
    if moves { for index in versions.indices { versions[index].remove(tag) } }
    if selector != nil {
      if let reason = versions.refusal(toAdd: tag, to: subject.number) { return versioned.refused(reason) }
      for index in versions.indices where versions[index].number == subject.number {
        versions[index].add(tag)
      }
    }
    if moves, try transaction.value(of: HistoryKey.moves(of: tag), in: versioned.history) != nil {
      try transaction.set(HistoryKey.moves(of: tag), to: nil, in: versioned.history, &hasher)
    }
    if moves { try versioned.removeRollout(of: tag, from: &transaction, &hasher) }
    try versioned.changeLedger(in: &transaction, &hasher) { ledger in
      if selector != nil {
        ledger.clearWithdrawal(of: subject.root, from: tag)
      } else if tag == .stable {
        ledger.wasStableRemoved = true
      }
    }
    for (old, new) in zip(before, versions) where old != new {
      try versioned.save(new, to: &transaction, &hasher)
    }
    try versioned.forgetExpired(of: versions, in: &transaction)
    return .none
  }

  private func revert<T: StateTransaction>(
    _ versioned: inout VersionedKeyspace, to selector: VersionSelector, _ condition: RootCondition,
    _ note: VersionNote, time: LogTime, at index: LogIndex, _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    let versions = try transaction.versions(in: versioned.history)
    if let version = versions.version(publishedBy: note.session) { return .published(version, isNew: false) }
    if case .revert(_, let running) = versioned.state.job?.goal, running.session == note.session {
      return .none
    }
    if let refusal = transaction.mirrorRefusal(toChange: versioned.name) { return .refused(refusal) }
    if let refusal = try transaction.writerRefusal(of: versioned.name, time: time) {
      return .refused(refusal)
    }
    guard versioned.state.acceptsDraft else { return versioned.refused(.jobRunning) }
    guard let target = versions.version(selector), let head = versions.last else {
      return versioned.refused(.unknownVersion(selector))
    }
    if let reason = condition.refusal(head: head.root) { return versioned.refused(reason) }
    guard target.root != head.root else { return .published(head, isNew: false) }
    guard versioned.state.draft == nil else { return versioned.refused(.abandonedDraft) }
    versioned.state.job = VersionJob(id: index, goal: .revert(to: target.number, note), cursor: [])
    return .none
  }

  private func discard<T: StateTransaction>(
    _ versioned: inout VersionedKeyspace, interrupts: Bool, time: LogTime, at index: LogIndex,
    _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    switch versioned.state.job?.goal {
    case .discard, .adopt: return .none
    case .revert(_, let note):
      guard interrupts else { return .refused(.busy(versioned.name, writer: "a revert of \(note.writer)")) }
    case nil:
      guard versioned.state.draft != nil || versioned.state.head == nil else { return .none }
      if !interrupts, let refusal = try transaction.writerRefusal(of: versioned.name, time: time) {
        return .refused(refusal)
      }
    }
    try endTurn(ofWriterOf: versioned.name, &transaction)
    if versioned.state.head == nil {
      try transaction.removeUnseen(versioned.keyspace)
      try transaction.removeUnseen(versioned.history)
    } else {
      try startDiscard(of: &versioned, at: index, &transaction)
    }
    return .none
  }

  private func startDiscard<T: StateTransaction>(
    of versioned: inout VersionedKeyspace, at index: LogIndex, _ transaction: inout T
  ) throws(T.StoreError) {
    versioned.state.draft = nil
    versioned.state.job = VersionJob(id: index, goal: .discard, cursor: [])
    // The target of a cancelled revert may have expired.
    try versioned.forgetExpired(of: try transaction.versions(in: versioned.history), in: &transaction)
  }

  /// A revert that did not reproduce the version's root is discarded.
  private mutating func finishJob<T: StateTransaction>(
    of versioned: inout VersionedKeyspace, _ position: KeyspacePosition, at index: LogIndex,
    _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    let versions = try transaction.versions(in: versioned.history)
    var version: VersionRecord
    switch versioned.state.job?.goal {
    case .adopt(let note):
      version = VersionRecord(
        number: LastVersion.number(adoptedWith: note), position: position, index: index, note: note)
      version.isAdopted = true
      version.hasUnfinishedPush = try transaction.removePushMark(of: versioned.name)
    case .revert(let number, let note):
      guard let target = versions.version(.number(number)), target.position == position else {
        try startDiscard(of: &versioned, at: index, &transaction)
        return .none
      }
      version = VersionRecord(
        number: versioned.nextNumber, position: position, index: index, note: note, reverted: number)
      version.hasUnfinishedPush = target.hasUnfinishedPush
    case .discard, nil: return .none
    }
    try versioned.add(version, after: versions, to: &transaction, &hasher)
    return .published(version, isNew: true)
  }
}

extension VersionedKeyspace {
  var nextNumber: VersionNumber { state.head?.next ?? .first }
}

extension VersionRecord {
  /// - Returns: whether the version lacked the tag.
  @discardableResult
  mutating func add(_ tag: VersionTag) -> Bool {
    guard !tags.contains(tag) else { return false }
    tags = (tags + [tag]).sorted()
    return true
  }

  mutating func remove(_ tag: VersionTag) {
    tags.removeAll { $0 == tag }
    formerTags.removeAll { $0 == tag }
  }
}
