import StreamDiffCore
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// Begins the target's side of a call: reads the source's description, attaches, and reports the position.
struct MirrorHandshake {
  let host: MirrorHost
  let start: MirrorMessage.Start
  let stream: MirrorStream
  let isAtomic: Bool

  func run() async throws -> MirrorTarget {
    let origin = try await nextOrigin()
    guard origin.root != nil || start.acceptsLoss else { return try await attachAtFirstRound(after: origin) }
    let attachment = try await attach(to: origin)
    var progress = MirrorMessage.Progress(index: try attachment.record().position.index)
    var attached = attachment.report
    attached.takesDeadlines = true
    if start.counts, progress.index > .zero {
      let view = try await host.replica.refreshedView(of: start.keyspace)
      attached.count = try await mirroredContent(in: view).userEntries(
        by: host.replica.fileCounter, on: host.pool)
      attached.dueKeys = try await host.dueKeys(of: start.keyspace, in: view)
    }
    if start.counts { attached.clock = host.replica.clockVerdict?.origin }
    progress.attached = attached
    try await stream.send(.progress(progress))
    return MirrorTarget(attachment, stream: stream)
  }

  /// Serves a client or a source of release 0.2.0. Such a client drops the source's root and history from the first origin,
  /// but relays those of a round unchanged. Such a source reveals its root only in the hello of a round.
  private func attachAtFirstRound(after first: MirrorOrigin) async throws -> MirrorTarget {
    let state = try await host.state(of: start.keyspace)
    if start.resumes { _ = try start.owned(state.record) }
    if let reason = first.refusal(by: state.identity, record: state.record) {
      throw SyncProtocolError(.refused, reason)
    }
    try await stream.send(.progress(MirrorMessage.Progress(index: state.record?.position.index ?? .zero)))
    var origin = try await nextOrigin()
    let unread = [MirrorMessage.origin(origin), try await stream.next()]
    // The origin of a round has no aliases.
    origin.identity = first.identity
    if case .sync(let bytes) = unread[1], case .hello(let hello) = try SyncMessage(arriving: bytes) {
      origin.root = hello.root
    }
    let attachment = try await attach(to: origin)
    return MirrorTarget(attachment, stream: stream, unread: unread)
  }

  /// What the last round has left. After a rollback, a channel's version is not the newest.
  private func mirroredContent(in view: StateView) async throws -> ReplicaContent {
    let keyspace = start.keyspace
    guard let channel = start.channel else { return try ReplicaContent(view, keyspace: keyspace) }
    return try await host.pool.run {
      let version = try view.versions(of: keyspace)?.version(.tag(channel))
      let pinned = try version.flatMap { try view.pinned(to: $0.number, of: keyspace) }
      return try ReplicaContent(pinned ?? view, keyspace: keyspace)
    }
  }

  private func attach(to origin: MirrorOrigin) async throws -> MirrorAttachment {
    try await MirrorAttachment(start, of: origin, on: host, peer: stream.call.peer, isAtomic: isAtomic)
  }

  private func nextOrigin() async throws -> MirrorOrigin {
    guard case .origin(let origin) = try await stream.next() else { throw MirrorStream.outOfTurn }
    return origin
  }
}
