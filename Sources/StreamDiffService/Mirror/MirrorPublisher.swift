import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffWire

/// Publishes the rounds of a mirror as versions of its target, each together with its position.
///
/// A draft begins at a round's first change. An idle round therefore costs one log entry, as in an ordinary target, and a
/// first copy that the deletion guard refuses leaves an ordinary keyspace as it is.
struct MirrorPublisher: Sendable {
  private let attachment: MirrorAttachment
  private let writer: DraftWriter
  private let caller: CallerIdentity?

  init(_ attachment: MirrorAttachment, sink: ReplicaSink, caller: CallerIdentity?) {
    self.caller = caller
    self.attachment = attachment
    writer = DraftWriter(sink, replica: attachment.host.replica, keyspace: attachment.keyspace)
  }

  /// Whether a round has begun a draft and has not published it.
  var hasDraft: Bool { writer.isOpen }

  /// The entries that the round changes. The draft of an interrupted round is resumed, and that of a push is discarded.
  func content() async throws -> ReplicaContent {
    if !writer.isOpen, try await versions()?.hasUnpublishedChanges == true { try await begin() }
    return try writer.beginRound(in: try await writer.view())
  }

  /// Call it before a round changes the keyspace.
  func begin() async throws {
    guard !writer.isOpen else { return }
    let record = try attachment.record()
    // The source's root is not part of the identity: a round corrects whatever an earlier one has left.
    let identity = DraftIdentity(root: MerkleTree().root, options: Array(Self.name(of: record).utf8))
    let opening = DraftOpening(
      session: attachment.session, kind: attachment.kind, writer: writerText(for: record), identity: identity)
    _ = try await writer.begin(opening)
  }

  /// Begins a draft unless the target has a complete version. That also creates a missing keyspace.
  func beginUnlessPublished() async throws {
    let head = try await attachment.host.pool.run { try writer.replica.view().version(of: writer.keyspace) }
    if head?.hasUnfinishedPush != false { try await begin() }
  }

  func apply(_ run: OperationRun, done: @escaping ReplicaSink.Done) async throws {
    try await writer.apply(run, done: done)
  }

  /// Ends a round whose content equals the source's. Call `beginUnlessPublished` first.
  /// - Returns: the version that has this content.
  func publish(_ content: KeyspacePosition, of origin: MirrorOrigin, at position: MirrorPosition) async throws
    -> VersionNumber
  {
    if !writer.isOpen, let head = try await versions()?.head {
      try await attachment.commit(position, fence: max(writer.fence, attachment.fence))
      return head
    }
    let note = try makeNote(origin.versionMessage, at: position, session: attachment.session)
    return try await writer.publish(content, note: note, mirrorPosition: position).version.number
  }

  /// Ends a round by pointing the channel at the retained version that has the origin's content.
  /// - Returns: `nil` if there is no such version.
  func move(_ channel: VersionTag, to origin: MirrorOrigin, at position: MirrorPosition) async throws
    -> (version: VersionRecord, hasMoved: Bool)?
  {
    let (replica, keyspace) = (writer.replica, writer.keyspace)
    let (retained, stamp) = try await attachment.host.pool.run {
      let view = try replica.view()
      return (try view.versions(of: keyspace) ?? [], try view.targetChannel(channel, of: keyspace)?.stamp)
    }
    if let earlier = origin.missedRollback(among: retained) {
      _ = try await move(
        channel, from: retained.version(.tag(channel))?.number, to: earlier, at: position, message: "")
      return try await move(channel, to: origin, at: position)
    }
    guard let version = origin.channelVersion(among: retained) else { return nil }
    try await attachment.willReceive(origin)
    // This comes first, because it fails if the keyspace was detached or taken over.
    try await attachment.commit(position, fence: max(writer.fence, attachment.fence))
    let current = retained.version(.tag(channel))?.number
    if current == version.number, let stamp {
      try await attachment.didReceive(origin, at: stamp)
      return (version, false)
    }
    if let moved = try await move(
      channel, from: current, to: version, at: position, message: origin.moveMessage)
    {
      try await attachment.didReceive(origin, at: ChannelStamp(version: moved.to.rawValue, move: moved.index))
    }
    return (version, true)
  }

  /// - Returns: the recorded move, unless a client has removed the channel at once.
  private func move(
    _ channel: VersionTag, from current: VersionNumber?, to version: VersionRecord,
    at position: MirrorPosition, message: String
  )
    async throws -> TagMove?
  {
    let (replica, keyspace) = (writer.replica, writer.keyspace)
    let condition: TagChange.Condition = current.map { .version($0) } ?? .absent
    // A second move with the same session would count as a retry.
    let note = try makeNote(message, at: position, session: .random())
    do {
      _ = try await replica.move(
        TagChange(channel, to: .number(version.number), if: condition, note: note), in: keyspace)
    } catch let failure as VersionFailure {
      switch failure.refusal {
      // Another client has changed the versions meanwhile, and the mirror's next attempt reads them again.
      case .version(_, .tagMismatch), .version(_, .unknownVersion):
        throw GRPCStatus(.unavailable, "\(failure)")
      default: throw failure
      }
    }
    attachment.host.logger.notice(
      "the mirror moved channel \(channel) of keyspace \(keyspace) to \(version.number)")
    return try await Task { [pool = attachment.host.pool] in
      try await pool.run {
        try replica.view().moves(of: channel, in: keyspace).last { $0.note.session == note.session }
      }
    }.value
  }

  private func makeNote(_ message: String, at position: MirrorPosition, session: SessionID) throws
    -> VersionNote
  {
    VersionNote(
      session: session, time: UnixTime.milliseconds, writer: writerText(for: try attachment.record()),
      message: message.isEmpty ? "source index \(position.index.rawValue)" : message)
  }

  private func versions() async throws -> VersionState? {
    let (replica, keyspace) = (writer.replica, writer.keyspace)
    return try await attachment.host.pool.run { try replica.view().versionState(of: keyspace) }
  }

  private func writerText(for record: MirrorRecord) -> String {
    WriterText.mirror(Self.name(of: record), verifiedAs: caller)
  }

  private static func name(of record: MirrorRecord) -> String {
    VersionNote.mirrorPrefix + "\(record.source)"
  }
}
