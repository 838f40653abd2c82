import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles

/// The state machine refused a command that concerns versions.
struct VersionFailure: Error, CustomStringConvertible {
  let refusal: StateMachine.Refusal

  var description: String { refusal.description }
}

enum DraftStart {
  case opened(SessionRecord)
  /// The session is a resumed one that has already published this version.
  case published(VersionRecord)
}

/// Changes to versions, as sequences of log entries. Call these on the leader. They throw `VersionFailure` for a refusal.
extension Replica {
  typealias PublishedVersion = (version: VersionRecord, isNew: Bool)

  /// Threads for the reads that these calls need.
  static let historyReads = ReadPool(threads: 2, queued: 0)

  /// Makes a session the writer of a draft. On the way it makes the keyspace versioned, waits for the leader's jobs, and
  /// discards an abandoned draft that has other content.
  /// - Parameter time: Unix milliseconds, for the first version if the keyspace already has entries.
  func beginDraft(_ opening: DraftOpening, in name: KeyspaceName, time: UInt64) async throws -> DraftStart {
    while true {
      if store.keyspace(named: name.history) == nil {
        try await enableVersions(for: opening, in: name, time: time)
      }
      switch try await proposeWhenIdle(.begin(opening), in: name) {
      case .opened(let record): return .opened(record)
      case .published(let version, _): return .published(version)
      // An unpublished keyspace disappears with its draft.
      case .refused(.version(_, .notVersioned)): continue
      case .refused(let refusal): throw VersionFailure(refusal: refusal)
      case let outcome: preconditionFailure("a draft was begun as \(outcome)")
      }
    }
  }

  /// Checks the condition first, so that a failed compare-and-swap leaves an ordinary keyspace as it is.
  private func enableVersions(for opening: DraftOpening, in name: KeyspaceName, time: UInt64) async throws {
    if opening.condition != .any {
      let view = try await refreshedView(of: name)
      let position = try view.keyspace(named: name).map { try view.position(of: $0) } ?? .empty
      if let reason = opening.condition.refusal(head: position.entries == 0 ? nil : position.root) {
        // Another push may have made the keyspace versioned meanwhile. Apply then decides.
        if store.keyspace(named: name.history) != nil { return }
        throw VersionFailure(refusal: .version(name, reason))
      }
    }
    var message = ""
    if let last = RestoredVersions(in: store.controls)[name], last.isKnown {
      message = last.adoptionMessage(atMilliseconds: time)
    }
    let note = VersionNote(session: opening.session, time: time, writer: opening.writer, message: message)
    try await changeVersions(of: name, .enable(opening.kind, note))
  }

  /// Adds operations of a draft to `proposal`, in as many parts as the values that they replace require.
  func add(draft batch: OperationBatch, at places: PlacedPieces?, to proposal: BulkProposal) async throws {
    let entries = try store.latestEntries()
    let keyspace = store.keyspace(named: batch.keyspace)
    let parts = try await Self.historyReads.run { [store, isLastCopy] () -> [OperationBatch] in
      guard let keyspace else { return [batch] }
      let records = ReplacedRecords(of: batch.operations, in: keyspace, entries)
      if isLastCopy {
        try store.storedVersions(of: keyspace.name)?.checkReplacing(batch.operations, in: keyspace, records)
      }
      // Other members may have to copy the pieces that this one leaves in their packs.
      let copiesPacked = !store.isOnlyCopy || !store.packsHistory
      return try batch.splitByReplacedBytes { try records.valueBytes(of: $0, countsPacked: copiesPacked) }
    }
    var range: Range<Int> = 0..<0
    for part in parts {
      range = range.upperBound..<range.upperBound + part.operations.bytes.count
      // The parts are small entries that write much. Queued together, they would all pass the check of the disk floor.
      if range.lowerBound > 0 { self.parts.wake() }
      await proposal.waitForEntries()
      try await proposal.add(part, at: places?.part(range))
    }
  }

  func publish(_ publication: Publication, in name: KeyspaceName) async throws -> PublishedVersion {
    switch try await propose(.publish(publication), in: name) {
    case .published(let version, let isNew): return (version, isNew)
    case .refused(let refusal): throw VersionFailure(refusal: refusal)
    case let outcome: preconditionFailure("a draft was published as \(outcome)")
    }
  }

  /// Publishes the content of an old version again, and waits for that. The revert goes on if the caller is cancelled or
  /// the leader changes; a call with the same `note.session` then waits for the same revert.
  func revert(
    _ name: KeyspaceName, to selector: VersionSelector, condition: RootCondition = .any, note: VersionNote
  ) async throws -> PublishedVersion {
    switch try await proposeWhenIdle(.revert(to: selector, condition, note), in: name) {
    case .published(let version, _): return (version, version.note.session == note.session)
    case .refused(let refusal): throw VersionFailure(refusal: refusal)
    default: break
    }
    let versions = try await waitForVersions(of: name) { state in
      if case .revert(_, let running) = state.job?.goal { running.session != note.session } else { true }
    }
    guard let version = try versions?.records().version(publishedBy: note.session) else {
      throw VersionFailure(refusal: .version(name, .revertFailed))
    }
    return (version, true)
  }

  /// Removes the draft, and waits until the stored entries are the head's again.
  /// It ends no running push or revert, except a revert that cannot continue, such as one that has filled the disk.
  /// - Returns: false if there was no draft.
  func discardDraft(of name: KeyspaceName) async throws -> Bool {
    try await waitUntilCurrent()
    let state = try await waitForVersions(of: name) { _ in true }?.state
    var interrupts = false
    if case .revert = state?.job?.goal, readOnly ?? versionProgress.withLock({ $0.failures[name] }) != nil {
      interrupts = true
    }
    try await changeVersions(of: name, .discard(interrupts: interrupts))
    try await waitForDiscard(in: name)
    return state.map { $0.hasUnpublishedChanges || $0.isUnpublished } ?? false
  }

  func waitForDiscard(in name: KeyspaceName) async throws {
    try await waitForVersions(of: name) { $0.job?.goal != .discard }
  }

  /// - Returns: the version that the tag names afterwards; `nil` if the change had been applied before.
  func move(_ change: TagChange, in name: KeyspaceName) async throws -> VersionNumber? {
    switch try await propose(.move(change), in: name) {
    case .published(let version, _): return version.number
    case .refused(let refusal): throw VersionFailure(refusal: refusal)
    default: return nil
    }
  }

  /// Proposes an action that takes one entry, such as `.tag`, `.untag` or `.keep`.
  func changeVersions(of name: KeyspaceName, _ action: VersionCommand.Action) async throws {
    if case .refused(let refusal) = try await propose(action, in: name) {
      throw VersionFailure(refusal: refusal)
    }
  }

  private func propose(_ action: VersionCommand.Action, in name: KeyspaceName) async throws
    -> StateMachine.Outcome
  {
    try await requireLeadership()
    return try await propose(.version(VersionCommand(name, action))).outcome
  }

  /// Proposes an action again after each job or abandoned draft that stands in its way.
  private func proposeWhenIdle(_ action: VersionCommand.Action, in name: KeyspaceName) async throws
    -> StateMachine.Outcome
  {
    while true {
      try Task.checkCancellation()
      switch try await propose(action, in: name) {
      case .refused(.version(_, .jobRunning)): try await waitForVersions(of: name) { $0.acceptsDraft }
      case .refused(.version(_, .abandonedDraft)):
        let outcome = try await propose(.discard(interrupts: false), in: name)
        if case .refused = outcome { return outcome }
      case let outcome: return outcome
      }
    }
  }

  /// Waits until the state of a keyspace meets a condition, or the keyspace has no versions.
  /// - Throws: why this replica cannot do the work: it no longer leads, or cannot write.
  @discardableResult
  private func waitForVersions(of name: KeyspaceName, until isMet: @Sendable (VersionState) -> Bool)
    async throws
    -> StoredVersions?
  {
    let store = store
    while true {
      let seen = versionProgress.withLock { $0 }
      let versions = try await Self.historyReads.run { try store.storedVersions(of: name) }
      guard let versions, !isMet(versions.state) else { return versions }
      try await requireLeadership()
      if let failure = seen.failure(of: versions.state.job, in: name) { throw failure }
      try await versionProgress.waitUnlessCancelled { $0.count == seen.count ? nil : () }
    }
  }
}
