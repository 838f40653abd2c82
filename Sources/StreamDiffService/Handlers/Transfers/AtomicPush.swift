import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import Synchronization

/// The server's side of one connection of a push to a versioned keyspace, or to one that the push makes versioned.
///
/// The receiving session uses it as its sink, which publishes at the last seal, and as its transport, which adds the
/// draft's state to the hello and the version to the seal result.
///
/// A source that equals the newest version adds none. The server does not begin to publish for a client that was
/// interrupted, even if it has all the data. A later push with the same content, filters and deletion flags continues
/// the draft, and any other discards it. The draft of an `EarlyPush` has no root yet, so the next early push continues
/// it even with other content.
final class AtomicPush: Sendable {
  private struct State {
    var start = DraftContent.fresh
    /// Set while an ordinary keyspace is only compared: the root that the sender has seen.
    var comparedRoot: Digest?
    var hasUnsealedRuns = false
    /// The keyspace's tags before the push, and whether each has a recorded move. Empty if the push moves a tag.
    var tags: [VersionTag: Bool] = [:]
    var published: (version: VersionRecord, isNew: Bool)?
  }

  private let hello: Hello
  private let request: PublishRequest
  private let opening: DraftOpening
  private let writer: DraftWriter
  private let transport: ServerSyncTransport
  private let pool: ReadPool
  /// Checks that the push may replace this content.
  private let check: @Sendable (ReplicaContent) async throws -> Void
  private let state = Mutex(State())

  private var replica: Replica { writer.replica }
  private var keyspace: KeyspaceName { hello.keyspace }

  init(
    _ hello: Hello, kind: KeyspaceKind, writer: DraftWriter, transport: ServerSyncTransport, pool: ReadPool,
    check: @escaping @Sendable (ReplicaContent) async throws -> Void
  ) throws {
    try hello.check(is: .sender, of: hello.keyspace, kind: nil)
    guard let request = hello.publish else {
      throw SyncProtocolError(
        .refused,
        "keyspace \(hello.keyspace) is versioned: a push to it must set `publish` in its Hello")
    }
    guard let session = hello.session, hello.root != nil || request.takesAnyDraft, !hello.isPartial else {
      throw SyncProtocolError(.protocolViolation, "an atomic push needs a session and a root, and no exclude")
    }
    self.hello = hello
    self.request = request
    self.writer = writer
    self.transport = transport
    self.pool = pool
    self.check = check
    opening = DraftOpening(
      session: session, resumes: hello.resumes, kind: kind, writer: hello.writer,
      identity: DraftIdentity(root: hello.root ?? .withheld, options: request.filters?.bytes ?? []),
      condition: request.condition, tag: request.movesTag ? nil : request.tag)
  }

  func run(_ options: ReceiverOptions, patches: PushPatchHooks) async throws {
    var options = options
    options.handshake.completeHello = { $0.draft = self.state.withLock { $0.start } }
    options.published = {
      self.state.withLock { $0.published }.map {
        (self.describe($0.version, isNew: $0.isNew), $0.version.index)
      }
    }
    do {
      if let sinkOpening = try await prepare() {
        let isFresh = writer.isOpen && state.withLock { $0.start == .fresh }
        let draft = isFresh ? PatchedDraft(writer, after: sinkOpening.lastOrdinal) : nil
        var patches = patches
        patches.draft = draft
        try await SyncSession.receivePush(
          hello, into: Sink(push: self, opening: sinkOpening, patched: draft), over: transport,
          options: options, pool: pool,
          patches: patches)
      } else {
        try await greet()
      }
    } catch let failure as VersionFailure {
      throw Self.error(for: failure.refusal)
    }
  }

  // MARK: Opening

  /// - Returns: `nil` if the push is complete without a transfer.
  private func prepare() async throws -> SinkOpening? {
    let view = try await replica.refreshedView(of: keyspace)
    if try await findEarlierVersion(in: view) { return nil }
    if hello.resumes, let record = try replica.store.session(opening.session),
      let refusal = replica.store.drops.refusal(ofPushTo: keyspace, since: record.used.index)
    {
      throw SyncProtocolError(refusal)
    }
    let isVersioned = view.isVersioned(keyspace)
    guard isVersioned || request.enablesVersions else { throw PublishRequest.notVersioned(keyspace) }
    if isVersioned, !request.movesTag { await readTags(in: view) }
    let head = try await published(in: view)
    if let record = head.keyspace, record.kind != opening.kind {
      throw SyncProtocolError(StateMachine.Refusal.wrongKind(keyspace, is: record.kind))
    }
    let version = try await pool.run { [keyspace] in try view.version(of: keyspace) }
    try await admit(replacing: head, hasVersion: version?.conditionRoot != nil)
    if isVersioned { try await refuseWithdrawnContent(in: view) }
    let isFirst = version == nil && head.tree.count == 0
    guard isFirst || hello.root != nil else {
      throw SyncProtocolError(.refused, "keyspace \(keyspace) has content, so an atomic push needs a root")
    }
    if let version, version.root == hello.root, !version.hasUnfinishedPush, request.tag == nil,
      try await !hasDraft(view)
    {
      state.withLock { $0.published = (version, false) }
      return nil
    }
    if !isVersioned, head.tree.count > 0, head.tree.root != hello.root {
      // The sender's deletion guard may still refuse the push, which must leave the keyspace an ordinary one.
      if let other = try await pool.run({ try self.replica.writer(of: self.keyspace) }) {
        throw SyncProtocolError(StateMachine.Refusal.busy(keyspace, writer: other.name))
      }
      state.withLock { $0.comparedRoot = head.tree.root }
      return SinkOpening(content: try writer.beginRound(in: view))
    }
    // A first push that failed must not decide the kind of a keyspace that readers have never seen.
    if head.keyspace == nil, let unseen = view.stored.keyspace(named: keyspace), unseen.kind != opening.kind {
      _ = try await replica.discardDraft(of: keyspace)
    }
    return try await beginDraft(after: head, isShared: isFirst && request.takesAnyDraft)
  }

  /// Clients up to 0.10.0 can move a tag with a push, and leave this check to the server.
  private func refuseWithdrawnContent(in view: StateView) async throws {
    guard request.movesTag, let tag = request.tag, let root = hello.root else { return }
    let ledger: ReleaseLedger = try await pool.run { [keyspace] in try view.completeLedger(of: keyspace) }
    guard let move = ledger.withdrawal(of: root, from: tag) else { return }
    throw SyncProtocolError(
      .refused,
      "nothing was published, because this content was withdrawn from \(tag) \(move.attribution): "
        + "push a fix, or push it without --tag and --move, and then move \(tag) to that version")
  }

  private func admit(replacing head: ReplicaContent, hasVersion: Bool) async throws {
    let root = hasVersion || head.tree.count > 0 ? head.tree.root : nil
    if let refusal = request.condition.refusal(head: root) {
      throw Self.error(for: .version(keyspace, refusal))
    }
    try await check(head)
    guard !hello.pushState.isUnfinished else {
      throw SyncProtocolError(
        .refused,
        "the source holds an unfinished push, so nothing was published: to publish it anyway, push it to an ordinary "
          + "keyspace, pull that, and push the directory")
    }
    guard request.isIncomplete else { return }
    // The hello tells the client why its unread files are fatal here.
    try await transport.send(.hello(receiverHello(at: head.tree.position, index: head.index)))
    throw PublishRequest.incompleteSource
  }

  /// - Parameter isShared: whether the draft is the same for every source with these filters.
  /// - Returns: `nil` if the push is complete.
  private func beginDraft(after checked: ReplicaContent, isShared: Bool) async throws -> SinkOpening? {
    var opening = opening
    if isShared { opening.identity.root = .withheld }
    guard let record = try await openSession(opening) else { return nil }
    let view = try await writer.view()
    let head = try await published(in: view)
    if head.tree.root != checked.tree.root {
      // A push that resumes a shared draft skips the deletion guard, so such a draft must replace nothing.
      if isShared {
        throw SyncProtocolError(.busy, "another push has published in keyspace \(keyspace) meanwhile")
      }
      try await check(head)
    }
    let draft = try writer.beginRound(in: view)
    guard draft.tree.root != hello.root else {
      try await publish(draft)
      return nil
    }
    if draft.tree.root != head.tree.root { state.withLock { $0.start = .resumed } }
    return SinkOpening(content: draft, lastOrdinal: record.lastOrdinal, conflicts: record.conflicts)
  }

  /// - Returns: `nil` if an earlier connection of the session has published its version.
  private func openSession(_ opening: DraftOpening) async throws -> SessionRecord? {
    do {
      switch try await writer.begin(opening) {
      case .opened(let record): return record
      case .published(let version): state.withLock { $0.published = (version, true) }
      }
    } catch let failure as VersionFailure {
      // That connection may have published after `prepare` looked, and so have changed the root that is expected.
      guard try await findEarlierVersion(in: try replica.view()) else { throw failure }
    }
    return nil
  }

  /// Makes the ordinary keyspace that was compared a versioned one, before the first change.
  private func beginDeferredDraft() async throws {
    guard let compared = state.withLock({ $0.comparedRoot.take() }) else { return }
    var opening = opening
    // No earlier connection has opened the session, or the keyspace would be versioned.
    opening.resumes = false
    let record = try await openSession(opening)
    let root = try ReplicaContent(stored: try await writer.view(), keyspace: keyspace).tree.root
    guard record?.lastOrdinal == .zero, root == compared else {
      throw SyncProtocolError(.busy, "keyspace \(keyspace) was written while this push compared it")
    }
  }

  /// Looks for the version of a session whose reply was lost.
  private func findEarlierVersion(in view: StateView) async throws -> Bool {
    let earlier: EarlierPush = try await pool.run { [replica, keyspace, opening] in
      guard let state = try view.versionState(of: keyspace), let versions = try view.versions(of: keyspace)
      else {
        return .unpublished
      }
      let record = try replica.store.session(opening.session)
      return EarlierPush(
        of: opening.session, record: record, state: state, versions: versions, at: view.index)
    }
    switch earlier {
    case .unpublished: return false
    case .published(let version, let isNew):
      state.withLock { $0.published = (version, isNew) }
      return true
    case .forgotten:
      throw RPCError.unknownOutcome(
        "this push was published, but the reply was lost, and newer versions have replaced it since, so its number is "
          + "unknown; it was not published again: see `streamdiff version log`")
    }
  }

  /// Only a hint depends on the tags, so a failure to read them does not fail the push.
  private func readTags(in view: StateView) async {
    let tags = try? await pool.run { [keyspace] in
      try (view.versions(of: keyspace) ?? []).flatMap(\.tags).reduce(into: [VersionTag: Bool]()) {
        tags, tag in
        tags[tag] = try !view.moves(of: tag, in: keyspace).isEmpty
      }
    }
    state.withLock { $0.tags = tags ?? [:] }
  }

  private func hasDraft(_ view: StateView) async throws -> Bool {
    try await pool.run { [keyspace] in try view.versionState(of: keyspace)?.hasUnpublishedChanges == true }
  }

  private func published(in view: StateView) async throws -> ReplicaContent {
    try await pool.run { [keyspace] in try ReplicaContent(view, keyspace: keyspace) }
  }

  // MARK: Publishing

  private func apply(_ run: OperationRun, done: @escaping ReplicaSink.Done) async throws {
    try await beginDeferredDraft()
    state.withLock { $0.hasUnsealedRuns = true }
    try await writer.apply(run, done: done)
  }

  /// Publishes a draft that equals the source. A sender that leaves some entries alone never reaches its own root; it
  /// compares until it finds nothing else, and then ends an empty patch.
  private func seal() async throws -> ReplicaContent {
    try await beginDeferredDraft()
    let draft = try writer.beginRound(in: try await writer.view())
    let isEmptyPatch = !state.withLock { exchange(&$0.hasUnsealedRuns, with: false) }
    if let root = hello.root, isEmptyPatch || draft.tree.root == root { try await publish(draft) }
    return draft
  }

  private func publish(_ draft: ReplicaContent) async throws {
    if request.needsIntact {
      try await DamageGate(replica: replica, keyspace: keyspace, pool: pool).checkBeforePublishing()
    }
    let note = VersionNote(
      session: opening.session, time: UnixTime.milliseconds, writer: hello.writer, message: request.message)
    let result = try await writer.publish(
      draft.tree.position, note: note, condition: opening.condition, tag: request.tag,
      movesTag: request.movesTag)
    state.withLock { $0.published = result }
  }

  private func describe(_ version: VersionRecord, isNew: Bool) -> PublishedVersion {
    var published = PublishedVersion(number: version.number.rawValue, isNew: isNew)
    published.missedChannels = ChannelHints.missed(
      byVersionWith: version.tags, among: state.withLock { $0.tags })
    return published
  }

  /// Answers a push that is complete.
  private func greet() async throws {
    guard let (version, isNew) = state.withLock({ $0.published }) else {
      preconditionFailure("a complete push has no version")
    }
    var reply = receiverHello(at: version.position, index: version.index)
    reply.published = describe(version, isNew: isNew)
    try await transport.send(.hello(reply))
  }

  private func receiverHello(at position: KeyspacePosition, index: LogIndex) -> Hello {
    var reply = Hello(role: .receiver, keyspace: keyspace)
    reply.kind = opening.kind
    reply.root = position.root
    reply.entries = UInt64(position.entries)
    reply.bytes = UInt64(position.bytes)
    reply.index = index
    reply.draft = state.withLock { $0.start }
    return reply
  }

  private static func error(for refusal: StateMachine.Refusal) -> any Error {
    if case .version(_, .rootMismatch) = refusal { return RPCError.rootMismatch("\(refusal)") }
    return SyncProtocolError(refusal)
  }

  private struct Sink: SyncSink {
    let push: AtomicPush
    let opening: SinkOpening
    let patched: PatchedDraft?

    func content() async throws -> any SyncContent { opening.content }
    func open(for sender: Hello?) async throws -> SinkOpening { opening }
    func apply(_ run: OperationRun, done: @escaping ReplicaSink.Done) async throws {
      try await push.apply(patched?.renumbering(run) ?? run, done: done)
    }
    func seal() async throws -> any SyncContent { try await push.seal() }
  }
}
