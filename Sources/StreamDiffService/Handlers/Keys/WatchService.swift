import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.KeyValue/Watch`, which every member serves from its own state.
struct WatchService: Sendable {
  let keyValue: KeyValueService
  /// Low-priority threads. Watchers run here, so that they do not delay replication.
  let background: ReadPool
  let tuning: ServerTuning

  private var replica: Replica { keyValue.replica }
  private var counters: ServiceCounters { keyValue.counters }

  var router: RPCRouter { RPCRouter(["/\(KeyValueService.name)/Watch": .stream(watch)]) }

  @Sendable private func watch(_ stream: ServerStream) async throws {
    stream.markResumable()
    do {
      try await withThrowingTaskGroup(of: Void.self) { group in
        defer { group.cancelAll() }
        group.addTask(executorPreference: background) { try await serve(stream) }
        group.addTask { try await stream.failWhenDraining() }
        try await group.next()
      }
    } catch {
      replica.noteDamage(error)
      let failure = RPCError(mapping: error)
      if failure.status.code == .outOfRange { counters.watchesOutOfRange.add(1) }
      // The other members have the value that is damaged here.
      if failure.status.code == .dataLoss, replica.hasOtherVoters {
        throw RPCError(.unavailable, failure.status.message)
      }
      throw failure
    }
  }

  private func serve(_ stream: ServerStream) async throws {
    guard let bytes = try await stream.next() else {
      throw GRPCStatus(.invalidArgument, "a watch takes one request; there was none")
    }
    let request = try WatchRequest(decoding: bytes)
    let keyspace = try KeyValueService.keyspace(request.keyspace)
    guard request.prefix.count <= Limits.keyBytes else {
      throw GRPCStatus(.invalidArgument, "a prefix has at most \(Limits.keyBytes) bytes")
    }
    let read = ReadCall(.watch, of: keyspace, stream.metadata)
    try keyValue.reads.check(read)
    guard request.after != .unwatchable else {
      throw GRPCStatus(
        .outOfRange,
        "the scan read a migration's store while the group was not following it: scan again when the gate `copy` in "
          + "`streamdiff migrate status` is open")
    }
    let after = try await checkPosition(of: request, for: read)
    // A follower whose tree is current pulls only after its next patch has been started.
    replica.patches.notePull(of: keyspace, by: stream.peer, with: tuning.settings(for: stream.peer))
    var filter = WatchFilter(keyspace: keyspace, prefix: request.prefix, keysOnly: request.keysOnly)
    filter.tag = request.tag
    let watch = ReplicaWatch(replica, filter, pool: background)
    watch.reportsEveryIndex = false
    watch.reserve = { try await stream.reserveSpace(for: $0) }
    watch.interval = request.interval
    if request.interval != nil { stream.link.addQuietCalls(1) }
    defer { if request.interval != nil { stream.link.addQuietCalls(-1) } }
    let tagged = AsyncCondition<TagTarget?>(nil)
    try await watch.run(after: request.after == .zero || request.tag != nil ? nil : after) { update in
      anticipatePull(
        after: update, of: request.tag, in: keyspace,
        from: tagged.withLock { exchange(&$0, with: update.tagged ?? $0) })
      if update.events.isEmpty { try keyValue.reads.check(read) }
      if request.interval != nil { stream.link.expectSilence(update.interval.map(WatchPace.silence)) }
      counters.watchEvents.add(update.events.count)
      if update.isCollapsed, !update.hasMore { counters.watchCollapses.add(1) }
      try await stream.send(update.encode())
    }
  }

  /// Starts the patch that a follower needs after this update.
  /// - Parameter former: what the tag has named so far.
  private func anticipatePull(
    after update: WatchUpdate, of tag: VersionTag?, in keyspace: KeyspaceName, from former: TagTarget?
  ) {
    var move: (from: Digest, to: Digest)?
    if case .version(_, let from)? = former, case .version(_, let to)? = update.tagged, from != to {
      move = (from, to)
    }
    guard tag == nil ? !update.events.isEmpty : move != nil, replica.store.isVersioned(keyspace) else {
      return
    }
    let index = replica.watches.feed.withBuffer { $0.lastVersionChange(of: keyspace) }
    replica.patches.anticipate(in: keyspace, tag: tag, move: move, at: index)
  }

  /// Checks that the watcher's index is in this replica's past. An epoch proves that on every member; otherwise the group id decides.
  /// - Returns: the index after which this replica's log has the watcher's next change.
  private func checkPosition(of request: WatchRequest, for read: ReadCall) async throws -> LogIndex {
    if request.epoch == nil { try await checkGroup(request.group) }
    do {
      // Zero would not be a position to resume from.
      try await reach(max(request.reachedIndex, LogIndex(1)), for: read)
    } catch let status as GRPCStatus where status.code == .outOfRange {
      try await checkGroup(request.group)
      throw status
    }
    let cause: String
    switch replica.store.ancestry(of: request.reachedIndex, in: request.epoch) {
    case .shared: return replica.store.history.epochs.continuation(of: request.after)
    case .unknown:
      try await checkGroup(request.group)
      return request.after
    case .diverged, .ahead:
      try await checkGroup(request.group)
      cause = "is from another history, as after the data directories were put back from an older copy"
    case .forgotten:
      cause = "is more than \(EpochHistory.capacity) elections old, so its history cannot be checked"
    }
    throw GRPCStatus(
      .outOfRange,
      "index \(request.reachedIndex.rawValue) \(cause): scan, then watch after the index of the scan")
  }

  /// A single server that has since become a group still accepts the id that it reported before.
  private func checkGroup(_ wanted: GroupID?) async throws {
    guard let wanted, wanted != replica.members?.group, await wanted != replica.soleGroupID(pool: background)
    else { return }
    throw GRPCStatus(
      .outOfRange,
      "the watch began in group \(wanted), and this server belongs to another one: scan, then watch after the index of the scan"
    )
  }

  /// Brings this replica up to date if it can, and checks that it has applied `index`.
  private func reach(_ index: LogIndex, for read: ReadCall) async throws {
    let isCurrent = try await keyValue.reads.confirm(read)
    let applied = replica.store.appliedIndex
    guard applied < index else { return }
    guard isCurrent else {
      throw GRPCStatus(
        .unavailable, "this member has not applied index \(index.rawValue) yet: try another one")
    }
    throw GRPCStatus(
      .outOfRange,
      "index \(index.rawValue) is ahead of the group, which is at \(applied.rawValue): scan, then watch after the index of the scan"
    )
  }
}
