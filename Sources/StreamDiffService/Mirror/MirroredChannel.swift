import StreamDiffCore
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// Reads and watches the channel that a mirror follows, on the source's leader.
///
/// The target's channel moves to a finished copy even if the source has released again meanwhile, so frequent releases
/// cannot hold a slow site back. It stays if the source has withdrawn that content. A mirror that is killed between the
/// copy and the move leaves the content for the next one to find by its root.
struct MirroredChannel: Sendable {
  /// The channel at one index.
  struct Reading: Sendable {
    /// Shows the keyspace at `version`.
    let view: StateView
    let version: VersionRecord
    /// The newest first.
    let moves: [VersionLog.Move]
    let provenance: ChannelProvenance

    private var content: MachineReport.Content { .init(version: version.number.rawValue, root: version.root) }

    /// Applies the rule by which a machine abandons a download.
    func hasWithdrawn(_ earlier: Reading) -> Bool {
      let state = TagState(
        naming: content, moves: moves, hasAllMoves: moves.count < VersionLimits.movesPerTag)
      return state.hasWithdrawn(earlier.content)
    }
  }

  let tag: VersionTag
  let keyspace: KeyspaceName
  let pool: ReadPool
  let currentView: @Sendable () async throws -> StateView
  /// The index at which the watch last saw the channel move.
  private let lastMove = AsyncCondition(LogIndex.zero)

  /// - Parameter hasExisted: whether the mirror has seen the channel. It then waits for a missing one to return.
  func read(hasExisted: Bool = true) async throws -> Reading {
    let view = try await currentView()
    return try await pool.run {
      let history = try VersionHistory(of: keyspace, in: view, tag: tag)
      guard let version = history.records.version(.tag(tag)),
        let pinned = try view.pinned(to: version.number, of: keyspace)
      else {
        guard hasExisted else { throw GRPCStatus(.unknownVersion(.tag(tag)), of: keyspace) }
        throw GRPCStatus(
          .unavailable,
          "channel \(tag) of keyspace \(keyspace) was removed, so the target's stays where it is")
      }
      guard !version.hasUnfinishedPush else {
        throw SyncProtocolError(
          .refused,
          "channel \(tag) names \(version.number), which holds an unfinished push: publish a complete version"
        )
      }
      let provenance = ChannelProvenance(
        of: tag, at: ChannelStamp(version: version.number.rawValue, move: history.moves.last?.index ?? .zero),
        in: history.log(),
        view.controls.channelReceipts(of: history.keyspace), view.controls.mirrorHistory(of: history.keyspace)
      )
      return Reading(
        view: pinned, version: version, moves: history.moves.reversed().map { VersionLog.Move($0) },
        provenance: provenance)
    }
  }

  func content(of view: StateView) async throws -> ReplicaContent {
    try await pool.run { try ReplicaContent(view, keyspace: keyspace) }
  }

  /// As `ReplicaContent.userEntries`, but builds no tree if the count is known.
  func userEntries(in reading: Reading, by counter: FileCounter) async throws -> Int {
    guard reading.view.keyspace(named: keyspace)?.kind == .directory else {
      return reading.version.position.entries
    }
    if let known = counter[reading.version.root] { return known }
    return try await content(of: reading.view).userEntries(by: counter, on: pool)
  }

  /// Ends `waitForMove` at each move, until the task is cancelled. A move that it misses waits for the caller's deadline.
  func watch(on replica: Replica) async throws {
    var filter = WatchFilter(keyspace: keyspace, keysOnly: true)
    filter.tag = tag
    var named: TagTarget?
    while true {
      do {
        return try await replica.watch(filter, after: nil, pool: pool) { update in
          guard update.tagged != named else { return }
          named = update.tagged
          lastMove.update { $0 = replica.store.appliedIndex }
        }
      } catch let status as GRPCStatus where status.code == .outOfRange {}
    }
  }

  func waitForMove(after index: LogIndex, until deadline: ContinuousClock.Instant) async throws {
    try await withDeadline(deadline) {
      try await lastMove.waitUnlessCancelled { $0 > index ? true : nil }
    }
  }

  /// Runs the copy of a version. A rollback must not wait for it, and so ends the call; the client then starts another.
  func unlessWithdrawn(_ copied: Reading, _ copy: @escaping @Sendable () async throws -> Void) async throws {
    try await race(
      copy,
      {
        var latest = copied
        while !latest.hasWithdrawn(copied) {
          let index = latest.view.index
          try await lastMove.waitUnlessCancelled { $0 > index ? () : nil }
          latest = try await read()
        }
        throw GRPCStatus(
          .unavailable, "channel \(tag) was rolled back during the copy of \(copied.version.number)")
      })
  }
}
