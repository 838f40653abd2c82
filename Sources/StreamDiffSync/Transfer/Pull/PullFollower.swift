public import StreamDiffCore
import StreamDiffTransport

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
      try await self.pull(keyspace, to: destination, options: $0, onWarning: onWarning)
    }
  }
}

/// Repeats a pull whenever a watch reports changes or the destination is edited, and from time to time while the destination is incomplete. Each round
/// compares Merkle trees, so no position has to be stored.
package struct PullFollower: Sendable {
  /// A round waits for this long a pause in the changes, so that it copies them together.
  private static let quietTime = Duration.milliseconds(50)
  private static let longestDelay = Duration.milliseconds(500)
  /// For skipped files, a failed activation and a full disk. The cause may be permanent.
  private static let incompleteBackoff = Backoff(from: .seconds(1), to: .seconds(60))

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
  /// Counts the reasons for a round.
  private let changes = AsyncCondition(0)

  /// - Parameter wait: how long a round waits for a running directory push.
  package init(
    _ client: StreamDiffClient, _ keyspace: KeyspaceName, wait: Duration = PushWait.defaultLimit,
    warn: @escaping @Sendable (String) -> Void
  ) {
    pushes = PushWaiter(client, keyspace, limit: wait, warn: warn)
    self.client = client
    self.keyspace = keyspace
    destination = WatchedDestination(warn: warn)
    history = FollowedHistory(of: keyspace)
    self.warn = warn
  }

  /// Returns when the keyspace exists. Once a server has answered, it waits for unreachable ones.
  /// - Parameter andPush: also waits until its push has finished, before which a selected path may be missing.
  package func waitForKeyspace(andPush: Bool = false) async throws {
    var outage = FollowOutage(warn: warn)
    var backoff = Backoff.resume
    var hasWarned = false
    try await client.open()
    while true {
      do throws(ClientFailure) {
        _ = try await client.kind(of: keyspace)
        break
      } catch {
        guard error.isMissingKeyspace else {
          try await outage.wait(after: error)
          continue
        }
        outage.succeeded()
        if !exchange(&hasWarned, with: true) { warn("\(error.detail) yet: waiting for the first push") }
        try await backoff.wait()
      }
    }
    if andPush { try await pushes.waitUntilFinished() }
  }

  /// - Parameters:
  ///   - onRound: takes the result of each round, unless it has only undone local edits.
  ///   - round: pulls with `options`, which then hold the destination's tree.
  package func run(
    _ options: PullOptions, onRound: @escaping @Sendable (PullResult) -> Void,
    _ round: @escaping @Sendable (PullOptions) async throws -> PullResult
  ) async throws(ClientFailure) {
    var options = options
    options.cache.watched = destination.tree
    options.handshake.checkConnection = history.check
    let selection = try options.exclusions().selection
    do {
      try await client.open()
      try await withThrowingTaskGroup(of: Void.self) { group in
        defer { group.cancelAll() }
        group.addTask { try await watch(selection) }
        let deadlines = followsDeadlines ? DeadlinePoll(client, keyspace) : nil
        if let deadlines { group.addTask { try await deadlines.run { changes.update { $0 += 1 } } } }
        group.addTask { [options] in
          try await pull(options, onRound) {
            try await beforeRound()
            await deadlines?.refresh()
            await destination.roundBegins()
            return try await round($0)
          }
        }
        try await group.next()
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  /// The first update of each watch triggers a round, which covers everything before the watch began.
  private func watch(_ selection: PathSelection?) async throws {
    var outage = FollowOutage(warn: warn)
    while true {
      var isFirst = true
      var hasChange = false
      do throws(ClientFailure) {
        try await client.watch(history.request, warn: warn) { update in
          history.note(update)
          // Pieces arrive before the record that makes them visible.
          let isVisible = { (key: [UInt8]) in
            update.kind != .directory
              || DirectoryKey.isRecord(key) && selection?.includes(key.dropLast()) != false
          }
          if isFirst || update.events.contains(where: { isVisible($0.key) }) { hasChange = true }
          // A version can take many messages, and needs one round.
          if hasChange, !(update.isCollapsed && update.hasMore) {
            changes.update { $0 += 1 }
            hasChange = false
          }
          isFirst = false
          outage.succeeded()
        }
      } catch {
        if error.reason == .historyLost, isFirst { throw history.refusal }
        if error.reason != .historyLost { try await outage.wait(after: error) }
      }
    }
  }

  private func pull(
    _ options: PullOptions, _ onRound: (PullResult) -> Void, _ round: (PullOptions) async throws -> PullResult
  ) async throws {
    var outage = FollowOutage(warn: warn)
    var pulled = 0
    var isIncomplete = false
    var isUnfinished = false
    var isEdited = false
    var lastRoot: Digest?
    var backoff = Self.incompleteBackoff
    while true {
      if !isIncomplete { backoff.reset() }
      if !isEdited {
        isEdited = try await waitForReason(
          after: pulled, atMost: isIncomplete ? backoff.next() : nil, orEndOfPush: isUnfinished)
      }
      var seen = changes.withLock { $0 }
      let deadline = ContinuousClock.now + Self.longestDelay
      while seen > pulled {
        try await Task.sleep(for: Self.quietTime)
        guard changes.withLock({ $0 }) > seen, .now < deadline else { break }
        seen = changes.withLock { $0 }
      }
      let isOnlyEdited = exchange(&isEdited, with: false) && seen == pulled
      do {
        let result = try await pushes.run(options, round)
        destination.roundEnded(result)
        let isSame = exchange(&lastRoot, with: result.summary.root) == result.summary.root
        // A round that has pulled a change before its event is followed by another, which has a result.
        if isOnlyEdited, isSame || result.summary.entriesChanged == 0, result.isComplete, !isIncomplete,
          result.hasUnfinishedPush == isUnfinished
        {
          destination.report(repair: result)
        } else {
          destination.report(editsIn: result, options)
          onRound(result)
        }
        isIncomplete = result.hasSkippedFiles || result.deployed?.activationFailure != nil
        isUnfinished = result.hasUnfinishedPush
        pulled = seen
        outage.succeeded()
      } catch let failure as ClientFailure where failure.hasUnfinishedPush {
        warn(failure.detail)
        isUnfinished = true
        pulled = seen
        outage.succeeded()
      } catch let failure as ClientFailure
        where (failure.isOutOfSpace || failure.hasUnknownPushState) && pulled > 0
      {
        warn("\(failure.detail); trying again later")
        isIncomplete = true
        pulled = seen
      } catch let failure as ClientFailure
        where isOnlyEdited && !failure.isResumable && failure.reason != .historyLost && !Task.isCancelled
      {
        try await beforeRound()
        destination.report(failedRepair: failure)
      } catch {
        try await outage.wait(after: ClientFailure(error))
        isEdited = isOnlyEdited
      }
    }
  }

  /// - Returns: whether the reason is an edit of the destination.
  private func waitForReason(after count: Int, atMost limit: Duration?, orEndOfPush: Bool) async throws
    -> Bool
  {
    try await withThrowingTaskGroup(of: Bool.self) { group in
      defer { group.cancelAll() }
      group.addTask {
        try await waitForChange(after: count, atMost: limit)
        return false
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

  private func waitForChange(after count: Int, atMost limit: Duration?) async throws {
    let wait: @Sendable () async throws -> Int = {
      try await changes.waitUnlessCancelled { $0 > count ? $0 : nil }
    }
    if let limit { try await withDeadline(.now + limit, wait) } else { _ = try await wait() }
  }
}

/// Decides whether a continuous transfer tries again. It fails at once until it has worked, so that a wrong address is noticed.
package struct FollowOutage {
  private let warn: @Sendable (String) -> Void
  private var hasWorked = false
  private var lastWarning: String?
  private var backoff = Backoff.resume

  package init(warn: @escaping @Sendable (String) -> Void) { self.warn = warn }

  package mutating func succeeded() {
    hasWorked = true
    if lastWarning.take() != nil { warn("the transfer works again") }
    backoff.reset()
  }

  /// - Throws: `failure` unless another attempt may succeed.
  package mutating func wait(after failure: ClientFailure) async throws {
    guard hasWorked, failure.isResumable, !Task.isCancelled else { throw failure }
    if lastWarning != failure.detail { warn("\(failure.detail); trying again") }
    lastWarning = failure.detail
    try await backoff.wait()
  }
}
