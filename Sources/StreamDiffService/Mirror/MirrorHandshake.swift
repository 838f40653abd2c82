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
    guard case .origin(let origin) = try await stream.next() else { throw MirrorStream.outOfTurn }
    guard origin.isComplete(for: start.channel) else {
      throw SyncProtocolError(
        .refused, MirrorMessage.refusal(ofOutdated: "the source or the `mirror` command"))
    }
    let attachment = try await MirrorAttachment(
      start, of: origin, on: host, peer: stream.call.peer, isAtomic: isAtomic)
    var progress = MirrorMessage.Progress(index: try attachment.record().position.index)
    var attached = attachment.report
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
}
