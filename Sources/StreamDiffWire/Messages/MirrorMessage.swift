import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// A message of the Mirror service. mirror.proto describes the fields.
package enum MirrorMessage: WireMessage {
  indirect case start(Start)
  indirect case origin(MirrorOrigin)
  case progress(Progress)
  case sync(ByteBuffer)

  /// The trailer of a call that the deletion guard has ended.
  package static let guardTrailer = HeaderField("streamdiff-mirror", "deletions")

  /// Why a mirror ends at its first messages, if they lack a field that every supported release sends.
  package static func refusal(ofOutdated party: String) -> String {
    "\(party) runs a release before \(ReleaseFloor.oldest): upgrade it"
  }

  package struct Start: Hashable, Sendable {
    package var keyspace: KeyspaceName
    package var client: SessionID
    package var resumes = false
    package var deletesAnyway = false
    package var compares = false
    package var settings: [Setting] = []
    package var acceptsLoss = false
    package var counts = false
    package var carriesDeadlines = false
    package var channel: VersionTag?

    package init(_ keyspace: KeyspaceName, client: SessionID) {
      self.keyspace = keyspace
      self.client = client
    }
  }

  package struct Progress: Hashable, Sendable {
    package var index: LogIndex
    /// `nil` except at the end of a round.
    package var content: KeyspacePosition?
    package var changed = 0
    /// The files and links of a directory keyspace; `nil` unless the target has counted them.
    package var files: Int?
    package var changedFiles = 0
    package var bytesReused: UInt64 = 0
    package var attached: Attached?
    package var isUnfinished = false
    /// Zero unless the target is versioned.
    package var version: UInt64 = 0
    package var needsDeadlines = false
    /// The number of keys that have a deadline.
    package var deadlines = 0
    package var isChannelPending = false
    package var hasMovedChannel = false

    package var endsRound: Bool { !needsDeadlines && !isChannelPending }

    package init(index: LogIndex) { self.index = index }
  }

  package struct Attached: Hashable, Sendable {
    package var loss = ""
    package var snapshot = LogIndex.zero
    package var count: Int?
    package var isVersioned = false
    package var dueKeys = 0
    package var clock: KeyDeadline?
    package var isUnrelated = false

    package init() {}
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__mirror_message__unpack) {
      message throws(WireError) in
      switch message.message_case {
      case STREAMDIFF__V1__MIRROR_MESSAGE__MESSAGE_START: return .start(try Start(message.start.pointee))
      case STREAMDIFF__V1__MIRROR_MESSAGE__MESSAGE_ORIGIN:
        return .origin(try MirrorOrigin(message.origin.pointee))
      case STREAMDIFF__V1__MIRROR_MESSAGE__MESSAGE_PROGRESS:
        return .progress(try Progress(message.progress.pointee))
      case STREAMDIFF__V1__MIRROR_MESSAGE__MESSAGE_SYNC:
        return .sync(
          ByteBuffer(bytes: UnsafeRawBufferPointer(start: message.sync.data, count: message.sync.len)))
      default: throw WireError(.malformed, "a mirror message is empty or of an unknown kind")
      }
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    let payload = if case .sync(let bytes) = self { bytes } else { ByteBuffer() }
    payload.withUnsafeReadableBytes { payload in
      ProtoCoding.encode(into: &buffer, Streamdiff__V1__MirrorMessage(), streamdiff__v1__mirror_message__init)
      { message, arena in
        switch self {
        case .start(let start):
          message.message_case = STREAMDIFF__V1__MIRROR_MESSAGE__MESSAGE_START
          message.start = arena.message(streamdiff__v1__mirror_start__init) { start.fill(&$0, &$1) }
        case .origin(let origin):
          message.message_case = STREAMDIFF__V1__MIRROR_MESSAGE__MESSAGE_ORIGIN
          message.origin = arena.message(streamdiff__v1__mirror_origin__init) { origin.fill(&$0, &$1) }
        case .progress(let progress):
          message.message_case = STREAMDIFF__V1__MIRROR_MESSAGE__MESSAGE_PROGRESS
          message.progress = arena.message(streamdiff__v1__mirror_progress__init) { progress.fill(&$0, &$1) }
        case .sync:
          message.message_case = STREAMDIFF__V1__MIRROR_MESSAGE__MESSAGE_SYNC
          message.sync = ProtobufCBinaryData(
            len: payload.count,
            data: UnsafeMutablePointer(mutating: payload.bindMemory(to: UInt8.self).baseAddress))
        }
      }
    }
  }
}

extension MirrorMessage.Start {
  /// Decodes the first message of a call.
  package init(opening bytes: ByteBuffer) throws(WireError) {
    guard case .start(let start) = try MirrorMessage(decoding: bytes) else {
      throw WireError(.malformed, "a mirror call begins with `start`")
    }
    self = start
  }

  fileprivate init(_ message: Streamdiff__V1__MirrorStart) throws(WireError) {
    guard let name = KeyspaceName(try ProtoCoding.string(message.keyspace, "keyspace")) else {
      throw WireError(.malformed, "a keyspace name is 1 to 128 of A-Z a-z 0-9 . _ -")
    }
    self.init(name, client: try ProtoCoding.randomID(message.client, "client"))
    resumes = message.resumes != 0
    deletesAnyway = message.delete_anyway != 0
    compares = message.compares != 0
    settings = try [Setting](message.settings, message.n_settings)
    acceptsLoss = message.accepts_loss != 0
    counts = message.counts != 0
    channel = try decodeChannel(ProtoCoding.string(message.channel, "channel"))
    carriesDeadlines = message.carries_deadlines != 0
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__MirrorStart, _ arena: inout MessageArena) {
    message.keyspace = arena.string(keyspace.description)
    message.client = arena.bytes(client.bytes)
    message.resumes = resumes ? 1 : 0
    message.delete_anyway = deletesAnyway ? 1 : 0
    message.compares = compares ? 1 : 0
    message.accepts_loss = acceptsLoss ? 1 : 0
    message.counts = counts ? 1 : 0
    message.channel = arena.string(channel?.description ?? "")
    message.carries_deadlines = carriesDeadlines ? 1 : 0
    message.n_settings = settings.count
    message.settings = arena.messages(settings, streamdiff__v1__setting__init) { $1.fill(&$0, &$2) }
  }
}

extension MirrorOrigin {
  fileprivate init(_ message: Streamdiff__V1__MirrorOrigin) throws(WireError) {
    guard max(message.groups.len, message.aliases.len) <= ControlTable.valueBytes,
      let groups = [GroupID](joined: [UInt8](message.groups)[...]), let group = groups.first,
      let aliases = [GroupID](joined: [UInt8](message.aliases)[...])
    else {
      throw WireError(
        .malformed, "an origin needs group ids of 16 bytes, and fields of at most \(ControlTable.valueBytes)")
    }
    guard let kind = KeyspaceKind(message.kind) else {
      throw WireError(.unsupported, "keyspace kind \(message.kind.rawValue)")
    }
    self.init(
      MirrorIdentity(group: group, aliases: aliases), keyspaceID: message.keyspace_id, kind: kind,
      index: try ProtoCoding.index(message.index, "index"))
    upstream = Array(groups.dropFirst())
    compares = message.compares != 0
    root = try ProtoCoding.digest(message.root, "root")
    epoch = try Self.decode(message.epoch, "epoch") { EpochID(bytes: $0) }
    past = try Self.decode(message.past, "past") { MirrorPast(decoding: $0) }
    history = try Self.decode(message.history, "history") { MirrorHistory(decoding: $0) }
    provenance = try Self.decode(message.provenance, "provenance") { ChannelProvenance(decoding: $0) }
    count = try decodeCount(message.count)
    isVersioned = message.versioned != 0
    guardedCount = try decodeCount(message.guarded)
    carriesDeadlines = message.carries_deadlines != 0
    deletedCount = try decodeCount(message.deleted)
    channel = try decodeChannel(ProtoCoding.string(message.channel, "channel"))
    versionMessage = VersionNote.fitting(message: try ProtoCoding.string(message.message, "message")) { _ in }
    moveMessage = VersionNote.fitting(message: try ProtoCoding.string(message.move_message, "move_message")) {
      _ in
    }
    guard let summary = message.deadlines?.pointee else { return }
    guard let root = try ProtoCoding.digest(summary.root, "deadlines") else {
      throw WireError(.malformed, "the deadlines of an origin have no root")
    }
    deadlines = DeadlineSummary(root: root, count: try ProtoCoding.count(summary.count, "deadlines"))
  }

  /// - Returns: `nil` for an empty field.
  private static func decode<Value>(
    _ field: ProtobufCBinaryData, _ name: StaticString, _ parse: ([UInt8]) -> Value?
  ) throws(WireError) -> Value? {
    guard field.len > 0 else { return nil }
    guard let value = parse([UInt8](field)) else {
      throw WireError(.malformed, "the \(name) of an origin cannot be read")
    }
    return value
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__MirrorOrigin, _ arena: inout MessageArena) {
    message.groups = arena.bytes(([identity.group] + upstream).flatMap(\.bytes))
    message.aliases = arena.bytes(identity.aliases.flatMap(\.bytes))
    message.keyspace_id = keyspaceID
    message.kind = .init(kind)
    message.index = index.rawValue
    message.compares = compares ? 1 : 0
    message.root = arena.bytes(root?.bytes ?? [])
    message.epoch = arena.bytes(epoch?.bytes ?? [])
    message.past = arena.bytes(past?.encode() ?? [])
    message.history = arena.bytes(history?.encode() ?? [])
    message.provenance = arena.bytes(provenance?.encode() ?? [])
    message.guarded = encodeCount(guardedCount, &arena)
    message.versioned = isVersioned ? 1 : 0
    message.count = encodeCount(count, &arena)
    message.carries_deadlines = carriesDeadlines ? 1 : 0
    message.deleted = encodeCount(deletedCount, &arena)
    message.channel = arena.string(channel?.description ?? "")
    message.message = arena.string(versionMessage)
    message.move_message = arena.string(moveMessage)
    guard let deadlines else { return }
    message.deadlines = arena.message(streamdiff__v1__mirror_deadlines__init) { message, arena in
      message.root = arena.bytes(deadlines.root.bytes)
      message.count = UInt64(deadlines.count)
    }
  }
}

extension MirrorMessage.Progress {
  fileprivate init(_ message: Streamdiff__V1__MirrorProgress) throws(WireError) {
    self.init(index: try ProtoCoding.index(message.index, "index"))
    changed = try ProtoCoding.count(message.changed, "changed")
    files = try ProtoCoding.files(message.files)
    changedFiles = try ProtoCoding.count(message.changed_files, "changed_files")
    bytesReused = message.bytes_reused
    isUnfinished = message.unfinished != 0
    version = message.version
    needsDeadlines = message.needs_deadlines != 0
    isChannelPending = message.channel_pending != 0
    hasMovedChannel = message.channel_moved != 0
    deadlines = try ProtoCoding.count(message.deadlines, "deadlines")
    // A target that would drop deadlines does not count as attached, so no round begins.
    if let fields = message.attached?.pointee, fields.takes_deadlines != 0 {
      attached = try MirrorMessage.Attached(fields)
    }
    guard let root = try ProtoCoding.digest(message.root, "root") else { return }
    content = KeyspacePosition(
      root: root, entries: try ProtoCoding.count(message.entries, "entries"),
      bytes: try ProtoCoding.count(message.bytes, "bytes"))
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__MirrorProgress, _ arena: inout MessageArena) {
    message.index = index.rawValue
    message.root = arena.bytes(content?.root.bytes ?? [])
    message.entries = UInt64(content?.entries ?? 0)
    message.bytes = UInt64(content?.bytes ?? 0)
    message.changed = UInt64(changed)
    message.files = ProtoCoding.files(files, in: &arena)
    message.changed_files = UInt64(changedFiles)
    message.bytes_reused = bytesReused
    message.unfinished = isUnfinished ? 1 : 0
    message.version = version
    message.needs_deadlines = needsDeadlines ? 1 : 0
    message.channel_pending = isChannelPending ? 1 : 0
    message.channel_moved = hasMovedChannel ? 1 : 0
    message.deadlines = UInt64(deadlines)
    guard let attached else { return }
    message.attached = arena.message(streamdiff__v1__mirror_attached__init) { attached.fill(&$0, &$1) }
  }
}

extension MirrorMessage.Attached {
  fileprivate init(_ message: Streamdiff__V1__MirrorAttached) throws(WireError) {
    self.init()
    loss = try ProtoCoding.string(message.loss, "loss")
    snapshot = try ProtoCoding.index(message.snapshot, "snapshot")
    isVersioned = message.versioned != 0
    count = try decodeCount(message.count)
    dueKeys = try ProtoCoding.count(message.due, "due")
    clock = KeyDeadline(unixMilliseconds: message.clock)
    isUnrelated = message.unrelated != 0
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__MirrorAttached, _ arena: inout MessageArena) {
    message.loss = arena.string(loss)
    message.snapshot = snapshot.rawValue
    message.takes_deadlines = 1
    message.unrelated = isUnrelated ? 1 : 0
    message.due = UInt64(dueKeys)
    message.clock = clock?.unixMilliseconds ?? 0
    message.versioned = isVersioned ? 1 : 0
    message.count = encodeCount(count, &arena)
  }
}

private func decodeChannel(_ text: String) throws(WireError) -> VersionTag? {
  guard !text.isEmpty else { return nil }
  guard let channel = VersionTag(text) else { throw WireError(.malformed, VersionTag.fault(of: text)) }
  return channel
}

private func decodeCount(_ message: UnsafeMutablePointer<Streamdiff__V1__MirrorCount>?) throws(WireError)
  -> Int?
{
  guard let entries = message?.pointee.entries else { return nil }
  // The client adds counts up, which must not overflow.
  guard entries < 1 << 40 else { throw WireError(.malformed, "count is \(entries), which is too large") }
  return Int(entries)
}

private func encodeCount(_ count: Int?, _ arena: inout MessageArena) -> UnsafeMutablePointer<
  Streamdiff__V1__MirrorCount
>? {
  guard let count else { return nil }
  return arena.message(streamdiff__v1__mirror_count__init) { message, _ in message.entries = UInt64(count) }
}
