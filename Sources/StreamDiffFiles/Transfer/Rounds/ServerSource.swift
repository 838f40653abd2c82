import NIOCore
package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// A keyspace on a server. A round reads the version that the tag names when the round begins, or else the newest content.
package final class ServerSource: VersionSource {
  /// Keeps all followers of a failed member from connecting to the next one at the same moment.
  private static let reconnectSpread: Duration = .seconds(1)
  /// Bounds the answer when many failed machines ask about each other. The server counts the rest.
  private static let listedMachines: Int = 200

  typealias Location = (log: VersionLog?, history: FollowedHistory, position: SourcePosition?)
  package typealias Resolution = (reader: VersionReader?, position: SourcePosition?)

  private struct Watched {
    /// Only an unattended follower replaces it. Its rounds check the history that DEST remembers.
    var history: FollowedHistory
    /// The latest target that the watch itself has reported, and so one of that history.
    var target: TagTarget?
    /// The phase of the rollout that it has reported with that target.
    var phaseStart: LogIndex?
    /// When the watch saw the tag get that target. The server keeps no record of a tag that is removed and created again.
    var naming: Lineage.Naming?
    /// Whether the tag has come to `target` from a higher number.
    var hasFallen: Bool = false
    /// Whether no round has begun since the watch reported `target`.
    var isTargetNew: Bool = false
    /// The latest log that a round has read, and for an unattended follower the history in which it has read it.
    var lastRead: (log: VersionLog, history: HistoryID?)?
  }

  package let tag: VersionTag?
  package let following: Following?
  let client: StreamDiffClient
  let keyspace: KeyspaceName
  /// The history that DEST had followed when the latest round began.
  let followedTrail: Mutex<HistoryTrail?> = Mutex(nil)
  /// `nil` unless the pull names no version, and has to apply `DefaultVersion`.
  let stableSearch: AsyncCondition<StableSearch>?
  private let pushes: PushWaiter?
  private let deadlines: DeadlinePoll?
  private let watched: Mutex<Watched>
  private let wasArchive: AsyncCondition<Bool?> = AsyncCondition(nil)
  private let hasWarnedOfAbsence: Atomic<Bool> = Atomic(false)

  /// - Parameters:
  ///   - client: may be pinned to a version or a snapshot, unless there is a tag.
  ///   - prefersStable: whether a pull without a tag reads the channel `stable` if the keyspace has it.
  package init(
    _ client: StreamDiffClient, _ keyspace: KeyspaceName, at tag: VersionTag?, prefersStable: Bool = false,
    following: Following? = nil
  ) {
    (self.client, self.keyspace, self.tag, self.following) = (client, keyspace, tag, following)
    stableSearch = prefersStable && tag == nil ? AsyncCondition(StableSearch()) : nil
    pushes = following.map { PushWaiter(client, keyspace, limit: $0.options.wait, warn: $0.warn) }
    deadlines = following?.followsDeadlines == true ? DeadlinePoll(client, keyspace) : nil
    watched = Mutex(Watched(history: FollowedHistory(of: keyspace)))
  }

  package var follower: FollowPolicy.Follower { .pull }

  package var inputs: [PullInput] {
    let files = client.tls?.files
    return [("certificate", files?.certificate), ("key", files?.key), ("CA", files?.ca)].compactMap {
      PullInput("the TLS \($0)", $1)
    }
  }

  // MARK: Rounds

  package func resolve(for query: SourceQuery) async throws -> Resolution {
    var found = try await findTarget(for: query)
    if let reader = found.reader, let running = query.running, query.isDeployment {
      let isRenumbered = await isRenumbered(reader, since: running)
      found.reader?.isRenumbered = isRenumbered
    }
    return found
  }

  /// Whether a target's number is lower only because the keyspace has another history, as after a failover or a drop.
  private func isRenumbered(_ reader: VersionReader, since running: MachineReport.Content) async -> Bool {
    guard tag != nil, let target = reader.content, target.version < running.version,
      !(reader.tagState?.isRolledBack ?? watched.withLock(\.hasFallen))
    else { return false }
    return (try? await client.versions(of: keyspace).log())?.neverHad(running) ?? false
  }

  private func findTarget(for query: SourceQuery) async throws -> Resolution {
    try await checkForStable(before: nil)
    await deadlines?.refresh()
    if let following, let noticed = resolveFromWatch(for: query, following) { return noticed }
    if let following, following.isUnattended {
      let found = try await locateFollowedGroup(for: query)
      watched.withLock { $0.lastRead = found.log.map { ($0, found.history.position?.history) } }
      return (reader(of: found.log, for: query, in: found.history, following), found.position)
    }
    if tag != nil { try await client.open() }
    var position: SourcePosition?
    if query.policy == .hold {
      let found = try await locateFollowedGroup(for: query)
      position = found.position
      if let log = found.log, let version = tagged(in: log) {
        let followed = VersionPin.Followed(kind: log.kind, history: found.history, wasArchive: wasArchive)
        return (reader(of: version, followed: followed).noting(log.moves, to: .init(version)), position)
      }
    } else if following != nil, query.expected != nil {
      position = try await locate(continuing: query.expected).position
    } else if tag != nil, query.needsPosition, query.isDeployment {
      position = try? await locate(continuing: query.expected).position
    }
    if let following {
      let log = tag == nil ? nil : try await readTag(withMoves: true)
      watched.withLock { $0.lastRead = log.map { ($0, nil) } }
      let history = watched.withLock(\.history)
      var reader = reader(of: log, for: query, in: history, following)
      reader?.position = { history.sourcePosition }
      return (reader, position)
    }
    guard let tag else { return (newestReader(for: query), position) }
    let found = try await resolveOnce(tag, for: query)
    return (found.reader, position ?? found.position)
  }

  /// Asks all that a single pull needs to know in one round trip.
  private func resolveOnce(_ tag: VersionTag, for query: SourceQuery) async throws -> Resolution {
    let history = FollowedHistory(of: keyspace, continuing: query.expected)
    async let member: Void? = try? client.prepareRead(of: keyspace)
    async let place: SourcePosition? =
      query.wantsPosition
      ? call { try await askPosition(in: history, continuing: query.expected, on: $0) } : nil
    let versions = client.versions(of: keyspace)
    let log = try await versions.log(of: tag.description, movesOf: query.isDeployment ? tag.description : "")
    let (_, position) = try await (member, place)
    // Without a place in the history, a deployment asks for one after its build.
    var known = FollowedHistory(of: keyspace)
    if case .server(_, continues: true) = position, history.hasReached(log) { known = history }
    let version = try versions.subject(of: log)
    let found = reader(of: version, followed: .init(kind: log.kind, history: known, wasArchive: wasArchive))
    return (found.noting(log.moves, to: MachineReport.Content(version)), position)
  }

  /// Takes a deployment's target from the watch, which saves reading the tag. The round still confirms it before the switch.
  /// - Returns: `nil` if the round has to ask, for example because it repeats a failed one, or the leader has changed.
  private func resolveFromWatch(for query: SourceQuery, _ following: Following) -> Resolution? {
    let seen = watched.withLock { watched in
      defer { watched.isTargetNew = false }
      return watched
    }
    guard query.isDeployment, seen.isTargetNew, case .version(let number, let root)? = seen.target,
      let view = following.news.withLock(\.followed.channel), view.named == seen.target?.content,
      view.rollout?.phaseStart == seen.phaseStart, let (log, history) = seen.lastRead
    else { return nil }
    var position: SourcePosition?
    if query.needsPosition {
      // Within one epoch, a history only grows.
      guard let place = seen.history.position, let trail = query.followed.trail, place.history == history,
        trail.history == history, trail.index <= place.index
      else { return nil }
      var lineage = log.lineage ?? Lineage()
      lineage.note(watched: seen.naming)
      position = .server(.init(place.history, index: place.index, lineage: lineage), continues: true)
    }
    hasWarnedOfAbsence.store(false, ordering: .relaxed)
    let followed = VersionPin.Followed(kind: log.kind, history: seen.history, wasArchive: wasArchive)
    let candidate = query.candidate?(view)
    var reader = reader(of: candidate ?? VersionLog.Version(number: number, root: root), followed: followed)
    reader.isCandidate = candidate != nil
    return (reader, position)
  }

  package func state(of tag: VersionTag, deploying content: MachineReport.Content) async throws -> TagState {
    var log = try await readTag()
    // The moves matter only if the tag has gone on.
    if let number = tagged(in: log)?.number, number > content.version {
      log = try await readTag(withMoves: true)
    }
    if observe(log) { following?.requestRound() }
    let moves = log?.moves ?? []
    return TagState(
      naming: tagged(in: log).map(MachineReport.Content.init), moves: moves,
      hasAllMoves: moves.count < VersionLimits.movesPerTag)
  }

  package func dropConnection() { client.reads.connection.current?.abort() }

  package func newestContent() -> MachineReport.Content? { nil }

  package func reader(of content: MachineReport.Content) async throws -> VersionReader? {
    try await client.open()
    let log = try await client.versions(of: keyspace).log()
    let equal = log.versions.filter { version in
      content.root.map { $0 == version.root } ?? (version.number == content.version)
    }
    return (equal.first { $0.number == content.version } ?? equal.first).map {
      reader(
        of: $0,
        followed: .init(kind: log.kind, history: FollowedHistory(of: keyspace), wasArchive: wasArchive))
    }
  }

  package func fallback(from content: MachineReport.Content, for process: UInt64?, needsMajority: Bool)
    async throws
    -> MachineReport.Content?
  {
    guard let tag else { return nil }
    var query = RolloutQuery()
    query.channel = tag.description
    query.limit = Self.listedMachines
    let position = try await client.versions(of: keyspace).position(of: tag)
    let status = try await client.rollout(of: keyspace).status(query)
    let others = FleetCensus(of: position, in: status, without: process)
    return position.fallback(from: content, by: others, needsMajority: needsMajority).map(
      MachineReport.Content.init)
  }

  private func reader(
    of log: VersionLog?, for query: SourceQuery, in history: FollowedHistory, _ following: Following
  )
    -> VersionReader?
  {
    guard let tag else {
      var reader = VersionReader(client, of: keyspace)
      (reader.handshake.checkConnection, reader.pushes) = (history.check, pushes)
      reader.handshake = reader.handshake.followed { hello, _ in
        try await self.checkForStable(before: hello.servedVersion)
        return .accept
      }
      return reader
    }
    _ = observe(log)
    let version = tagged(in: log)
    let hasWarned = hasWarnedOfAbsence.exchange(version == nil, ordering: .relaxed)
    guard let log, let version else {
      let lack = log == nil ? "versions, or does not exist" : "channel \(tag)"
      if !hasWarned {
        following.warn(
          "keyspace \(keyspace) has no \(lack); waiting for channel \(tag), and changing nothing")
      }
      return nil
    }
    let candidate = query.candidate?(ChannelView(naming: .init(version), rollout: log.rollout))
    var reader = reader(
      of: candidate ?? version, followed: .init(kind: log.kind, history: history, wasArchive: wasArchive))
    reader.isCandidate = candidate != nil
    // The server confirms the version's root, so a member with another history cannot send other content.
    if watched.withLock(\.target)?.content != reader.content {
      reader.handshake.checkConnection = history.check
    }
    return reader.noting(log.moves, to: MachineReport.Content(version))
  }

  private func reader(of version: VersionLog.Version, followed: VersionPin.Followed) -> VersionReader {
    let pinned = client.reader(of: version, in: keyspace, followed: followed)
    var reader = VersionReader(pinned, of: keyspace)
    reader.content = MachineReport.Content(version)
    reader.close = { await pinned.close() }
    return reader
  }

  /// Reads the target and the server's place in history on one connection, so that both are from the same server.
  func locate(continuing trail: HistoryTrail?) async throws -> Location {
    try await client.open()
    let (log, history, continues) = try await call { rpc in
      let known = FollowedHistory(of: keyspace, continuing: trail)
      async let early: Void? = try? known.check(on: rpc)
      let log = try await self.log(on: rpc, withMoves: tag != nil, withLineage: true)
      // An answer from before the log was read may not cover its version.
      if await early != nil, known.hasReached(log) { return (log, known, true) }
      do { try await known.check(on: rpc) } catch let failure as ClientFailure
        where failure.reason == .historyLost
      {
        let other = FollowedHistory(of: keyspace)
        try await other.check(on: rpc)
        return (log, other, false)
      }
      return (log, known, true)
    }
    guard let place = history.position else {
      guard continues else { throw history.refusal }
      return (log, history, nil)
    }
    var lineage = log?.lineage ?? Lineage()
    let seen = watched.withLock { $0 }
    if let naming = seen.naming, let version = tagged(in: log), seen.target?.content == .init(version),
      seen.history.position?.history == place.history
    {
      lineage.note(watched: naming)
    }
    return (
      log, history, .server(.init(place.history, index: place.index, lineage: lineage), continues: continues)
    )
  }

  // MARK: The tag

  func readTag(withMoves: Bool = false) async throws -> VersionLog? {
    try await call { try await log(on: $0, withMoves: withMoves) }
  }

  private func call<Value>(_ body: (RPCClient) async throws -> Value) async throws -> Value {
    do { return try await client.reads.routed().run { try await body($0.withoutAddedFields) } } catch {
      throw KeyspaceVersions.failure(error)
    }
  }

  /// - Returns: `nil` if the keyspace is missing or has no versions.
  func log(on rpc: RPCClient, withMoves: Bool = false, withLineage: Bool = false) async throws
    -> VersionLog?
  {
    var request = VersionRequest(keyspace: keyspace.description)
    (request.version, request.wantsLineage, request.isLocal) = (
      tag?.description ?? "", withLineage, client.readsLocally
    )
    if withMoves { request.tag = request.version }
    while true {
      do {
        let bytes = try await rpc.unary(
          StreamDiffClient.path("Versions/Log"), request.encode(), timeout: StreamDiffClient.readTimeout)
        var log = try VersionLogResponse(decoding: bytes).log
        if tag != nil, request.version.isEmpty { log.lineage?.naming = nil }
        return log
      } catch RPCError.status(let status, _) where status.code == .notFound || status.reason == .notVersioned
      {
        guard status.reason == nil, !request.version.isEmpty else { return nil }
        // The tag is missing. Only a complete answer has an index.
        request.version = ""
      }
    }
  }

  func tagged(in log: VersionLog?) -> VersionLog.Version? {
    tag.flatMap { tag in log?.versions.first { $0.tags.contains(tag.description) } }
  }

  /// - Returns: whether the follower knew another target.
  private func observe(_ log: VersionLog?) -> Bool {
    guard let log, let following else { return false }
    let target = tagged(in: log).map { TagTarget.version($0.number, root: $0.root) } ?? .missing
    return following.observe(target, rollout: log.rollout, at: log.index)
  }

  // MARK: Watching

  package func watch(_ following: Following) async throws {
    if !following.isUnattended {
      try await client.open()
      if following.waitsForKeyspace { try await waitForKeyspace(following) }
      // A mistyped keyspace must not look like a tag that is still to come.
      if tag != nil { _ = try await client.kind(of: keyspace) }
    }
    async let _ = deadlines?.run(onChange: following.requestRound)
    // Only a round says why the first connection fails.
    if following.isUnattended, (try? await client.open()) == nil { following.requestRound() }
    let loop = following.makeWatchLoop(.pull)
    try await loop.run {
      try await watchOnce(following, loop)
      return .complete
    } waitForChange: {
      try await FollowLoop.pause(atMost: $0)
    } classify: { error in
      let failure = ClientFailure(error)
      watched.withLock { $0.lastRead = nil }
      guard following.isUnattended else { return failure }
      if failure.reason == .historyLost {
        watched.withLock { $0 = Watched(history: FollowedHistory(of: keyspace)) }
        following.news.update { $0.followed = TagFollowing() }
        return failure.caused(by: .outage)
      }
      following.requestRound()
      return failure
    }
  }

  /// Its first update causes a round, which covers everything before it. Returns if the server's log has left the watch behind.
  private func watchOnce(_ following: Following, _ loop: FollowLoop) async throws {
    let (history, selection) = (watched.withLock(\.history), try following.options.exclusions().selection)
    var (isFirst, hasChange) = (true, tag == nil || following.isUnattended)
    var request = history.request
    request.tag = tag
    request.interval = following.heartbeats?.interval
    do {
      try await client.watch(request, spread: Self.reconnectSpread, warn: following.warn) { update in
        history.note(update)
        following.heartbeats?.reporter?.repeatReports(every: update.interval)
        // Pieces arrive before the record that makes them visible.
        let isVisible = { (event: WatchEvent) in
          update.kind != .directory || following.reports && update.isCollapsed
            || DirectoryKey.isRecord(event.key) && selection?.includes(event.key.dropLast()) != false
        }
        if try tag == nil ? update.events.contains(where: isVisible) : hasMoved(in: update, following) {
          hasChange = true
        }
        // A version can take many messages, and needs one round.
        if !(update.isCollapsed && update.hasMore), exchange(&hasChange, with: false) {
          following.requestRound()
        }
        isFirst = false
        loop.succeeded()
      }
    } catch {
      guard error.reason == .historyLost else { throw error }
      if isFirst { throw history.refusal }
    }
  }

  private func hasMoved(in update: WatchUpdate, _ following: Following) throws -> Bool {
    guard let target = update.tagged else { throw SyncProtocolError.serverTooOld }
    watched.withLock { watched in
      let former = exchange(&watched.target, with: target)
      if former != target {
        watched.isTargetNew = true
        watched.hasFallen = target.content?.version ?? 0 < former?.content?.version ?? 0
        watched.naming = former == nil ? nil : .init(index: update.index, epoch: update.epoch?.low)
      }
      let phaseStart = following.takesTurns ? update.rollout?.phaseStart : nil
      if exchange(&watched.phaseStart, with: phaseStart) != phaseStart { watched.isTargetNew = true }
    }
    return following.observe(target, rollout: update.rollout, at: update.index)
  }

  private func waitForKeyspace(_ following: Following) async throws {
    var backoff = Backoff.resume
    var hasWarned = false
    try await FollowLoop(.pull, warn: following.warn).run {
      do { _ = try await client.kind(of: keyspace) } catch {
        let failure = ClientFailure(error)
        guard failure.cause == .missing else { throw failure }
        if !exchange(&hasWarned, with: true) {
          following.warn("\(failure.detail) yet: waiting for the first push")
        }
        return .complete
      }
      return .last
    } waitForChange: { _ in
      try await backoff.wait()
    }
    // A selected path may be missing until the push has finished.
    if !following.options.paths.isEmpty { try await pushes?.waitUntilFinished() }
  }
}
