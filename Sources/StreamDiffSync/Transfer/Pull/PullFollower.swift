public import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

extension StreamDiffClient {
  /// Pulls now and after every change of the keyspace, until the task is cancelled. Once the first round has succeeded, it waits
  /// for unreachable servers. The deletion guard applies to each round, and `stopsOnMassDeletion` to their sum.
  /// It also undoes local edits of a directory, and tells `onWarning` of that instead of `onRound`.
  /// - Throws: the errors of `pull`, the reason `.keyspaceDropped`, or the reason `.historyLost` if the server was restored
  ///   or rolled back. Calling it again accepts the server's content.
  public func follow(
    _ keyspace: KeyspaceName = .default, to destination: String, options: PullOptions = PullOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in },
    onRound: @escaping @Sendable (PullResult) -> Void = { _ in }
  ) async throws(ClientFailure) {
    var options = options
    options.deletionTally = DeletionTally(stops: options.stopsOnMassDeletion, warn: onWarning)
    try await PullFollower(self, keyspace, wait: options.wait, warn: onWarning).run(options, onRound: onRound)
    {
      try await $0.pull(keyspace, to: destination, options: $1, onWarning: onWarning)
    }
  }
}

/// Repeats a pull whenever a watch reports changes or the destination is edited, and from time to time while the destination is incomplete. Each round
/// compares Merkle trees, so no position has to be stored.
package struct PullFollower: Sendable {
  /// A round waits for this long a pause in the changes, so that it copies them together.
  private static let quietTime = Duration.milliseconds(50)
  private static let longestDelay = Duration.milliseconds(500)
  /// Keeps all followers of a failed member from connecting to the next one at the same moment.
  private static let reconnectSpread = Duration.seconds(1)

  /// An error ends the follower.
  package var beforeRound: @Sendable () async throws -> Void = {}
  /// Whether a change of a deadline alone is a reason for a round.
  package var followsDeadlines = false

  private let client: StreamDiffClient
  private let keyspace: KeyspaceName
  private let warn: @Sendable (String) -> Void
  private let destination: WatchedDestination
  private let history: FollowedHistory
  private let pushes: PushWaiter
  private let tag: FollowedTag?
  /// Counts the reasons for a round.
  private let changes = AsyncCondition(0)

  /// - Parameters:
  ///   - tag: the tag to follow; `nil` for the newest content.
  ///   - wait: how long a round waits for a running directory push.
  package init(
    _ client: StreamDiffClient, _ keyspace: KeyspaceName, at tag: VersionTag? = nil,
    wait: Duration = PushWait.defaultLimit,
    warn: @escaping @Sendable (String) -> Void
  ) {
    // No push changes a published version.
    pushes = PushWaiter(client, keyspace, limit: tag == nil ? wait : .zero, warn: warn)
    self.tag = tag.map { FollowedTag($0, of: keyspace, on: client, warn: warn) }
    self.client = client
    self.keyspace = keyspace
    destination = WatchedDestination(warn: warn)
    history = FollowedHistory(of: keyspace)
    self.warn = warn
  }

  /// Returns when the keyspace exists. Once a server has answered, it waits for unreachable ones.
  /// - Parameter andPush: also waits until its push has finished, before which a selected path may be missing.
  package func waitForKeyspace(andPush: Bool = false) async throws {
    var backoff = Backoff.resume
    var hasWarned = false
    try await client.open()
    try await FollowLoop(.pull, warn: warn).run {
      do { _ = try await client.kind(of: keyspace) } catch {
        let failure = ClientFailure(error)
        guard failure.cause == .missing else { throw failure }
        if !exchange(&hasWarned, with: true) { warn("\(failure.detail) yet: waiting for the first push") }
        return .complete
      }
      return .last
    } waitForChange: { _ in
      try await backoff.wait()
    }
    if andPush { try await pushes.waitUntilFinished() }
  }

  /// - Parameters:
  ///   - onRound: takes the result of each round, unless it has only undone local edits.
  ///   - round: pulls with the given client and with `options`, which then hold the destination's tree.
  package func run(
    _ options: PullOptions, onRound: @escaping @Sendable (PullResult) -> Void,
    _ round: @escaping @Sendable (StreamDiffClient, PullOptions) async throws -> PullResult
  ) async throws(ClientFailure) {
    var options = options
    options.cache.watched = destination.tree
    options.handshake.checkConnection = history.check
    let selection = try options.exclusions().selection
    do {
      try await client.open()
      // A mistyped keyspace must not look like a tag that is still to come.
      if tag != nil { _ = try await client.kind(of: keyspace) }
      try await withThrowingTaskGroup(of: Void.self) { group in
        defer { group.cancelAll() }
        let reports: Bool = options.reporter != nil
        group.addTask { try await watch(selection, reports: reports) }
        let deadlines = followsDeadlines ? DeadlinePoll(client, keyspace) : nil
        if let deadlines { group.addTask { try await deadlines.run { changes.update { $0 += 1 } } } }
        group.addTask { [options] in
          try await pull(options, onRound) {
            try await beforeRound()
            await deadlines?.refresh()
            await destination.roundBegins()
            guard let tag else { return try await round(client, $0) }
            return try await tag.pull($0, in: history, round)
          }
        }
        try await group.next()
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  /// The first update of each watch triggers a round, which covers everything before the watch began.
  /// - Parameter reports: whether a version that changes only other paths needs a round, so that the report names it.
  private func watch(_ selection: PathSelection?, reports: Bool) async throws {
    let loop = FollowLoop(.pull, warn: warn)
    try await loop.run {
      var (isFirst, hasChange) = (true, false)
      do {
        var request = history.request
        request.tag = tag?.name
        try await client.watch(request, spread: Self.reconnectSpread, warn: warn) { update in
          history.note(update)
          if let tag {
            if try await tag.needsRound(after: update) { changes.update { $0 += 1 } }
            isFirst = false
            loop.succeeded()
            return
          }
          // Pieces arrive before the record that makes them visible.
          let isVisible = { (key: [UInt8]) in
            update.kind != .directory
              || DirectoryKey.isRecord(key) && selection?.includes(key.dropLast()) != false
          }
          if isFirst || update.events.contains(where: { isVisible($0.key) }) { hasChange = true }
          if reports, update.isCollapsed, !update.events.isEmpty { hasChange = true }
          // A version can take many messages, and needs one round.
          if hasChange, !(update.isCollapsed && update.hasMore) {
            changes.update { $0 += 1 }
            hasChange = false
          }
          isFirst = false
          loop.succeeded()
        }
      } catch {
        guard ClientFailure(error).reason == .historyLost else { throw error }
        if isFirst { throw history.refusal }
      }
      return .complete
    }
  }

  private func pull(
    _ options: PullOptions, _ onRound: (PullResult) -> Void, _ round: (PullOptions) async throws -> PullResult
  ) async throws {
    let loop = FollowLoop(.pull, warn: warn)
    // The reasons that the latest round has seen, and those of the round before it.
    var (seen, pulled) = (0, 0)
    var (isIncomplete, isUnfinished, isEdited) = (false, false, false)
    var lastRoot: Digest?
    try await loop.run(waitingFirst: true) {
      seen = changes.withLock { $0 }
      let deadline = ContinuousClock.now + Self.longestDelay
      while seen > pulled {
        try await Task.sleep(for: Self.quietTime)
        guard changes.withLock({ $0 }) > seen, .now < deadline else { break }
        seen = changes.withLock { $0 }
      }
      let isOnlyEdited = isEdited && seen == pulled
      do {
        let result = try await pushes.run(options, round)
        let isSame = exchange(&lastRoot, with: result.summary.root) == result.summary.root
        // A round that has pulled a change before its event is followed by another, which has a result.
        let isRepair =
          isOnlyEdited && (isSame || result.summary.entriesChanged == 0) && result.isComplete && !isIncomplete
          && result.hasUnfinishedPush == isUnfinished
        isUnfinished = result.hasUnfinishedPush
        destination.roundEnded(result, options, isRepair: isRepair)
        if !isRepair { onRound(result) }
        return result.outcome
      } catch is FollowedTag.NothingToPull {
        return .complete
      } catch let failure as ClientFailure {
        if failure.cause == .unfinishedPush { isUnfinished = true }
        guard isOnlyEdited, failure.reason != .historyLost, loop.ends(at: failure), !Task.isCancelled else {
          throw failure
        }
        try await beforeRound()
        destination.report(failedRepair: failure)
        return isIncomplete ? .incomplete : .complete
      }
    } waitForChange: { limit in
      (pulled, isIncomplete) = (seen, limit != nil)
      isEdited = try await waitForReason(
        after: pulled, atMost: limit, orEndOfPush: isUnfinished && tag == nil)
    }
  }

  /// - Returns: whether the reason is an edit of the destination.
  private func waitForReason(after count: Int, atMost limit: Duration?, orEndOfPush: Bool) async throws
    -> Bool
  {
    try await withThrowingTaskGroup(of: Bool.self) { group in
      defer { group.cancelAll() }
      group.addTask {
        let change: @Sendable () async throws -> Bool = {
          try await changes.waitUnlessCancelled { $0 > count ? false : nil }
        }
        guard let limit else { return try await change() }
        return try await withDeadline(.now + limit, change) ?? false
      }
      group.addTask {
        try await destination.waitForEdit()
        return true
      }
      if orEndOfPush {
        group.addTask {
          try await pushes.waitUntilFinished()
          changes.update { $0 += 1 }
          return false
        }
      }
      return try await group.next() ?? false
    }
  }
}

extension PullResult {
  package var outcome: FollowLoop.Outcome {
    hasSkippedFiles || deployed?.activationFailure != nil ? .incomplete : .complete
  }
}
