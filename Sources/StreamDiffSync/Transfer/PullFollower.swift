public import StreamDiffCore
import StreamDiffTransport

extension StreamDiffClient {
  /// Pulls now and after every change of the keyspace, until the task is cancelled. Once the first round has succeeded, it waits
  /// for unreachable servers. The deletion guard applies to each round, and `stopsOnMassDeletion` to their sum.
  /// - Throws: the errors of `pull`, the reason `.keyspaceDropped`, or the reason `.historyLost` if the server was restored
  ///   or rolled back. Calling it again accepts the server's content.
  public func follow(
    _ keyspace: KeyspaceName = .default, to destination: String, options: PullOptions = PullOptions(),
    onWarning: @escaping @Sendable (String) -> Void = { _ in },
    onRound: @escaping @Sendable (PullResult) -> Void = { _ in }
  ) async throws(ClientFailure) {
    var options = options
    options.deletionTally = DeletionTally(stops: options.stopsOnMassDeletion, warn: onWarning)
    try await PullFollower(self, keyspace, wait: options.wait, warn: onWarning).run { [options] in
      let result = try await self.pull(keyspace, to: destination, options: options, onWarning: onWarning)
      onRound(result)
      return result
    }
  }
}

/// Repeats a pull whenever a watch reports changes, and from time to time while the destination is incomplete. Each round
/// compares Merkle trees, so no position has to be stored.
package struct PullFollower: Sendable {
  /// A round waits for this long a pause in the changes, so that it copies them together.
  private static let quietTime = Duration.milliseconds(50)
  private static let longestDelay = Duration.milliseconds(500)
  /// For skipped files, a failed activation and a full disk. Each round scans the destination, and the cause may be permanent.
  private static let incompleteBackoff = Backoff(from: .seconds(1), to: .seconds(60))

  private let client: StreamDiffClient
  private let warn: @Sendable (String) -> Void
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
    history = FollowedHistory(of: keyspace)
    self.warn = warn
  }

  package func run(_ round: @escaping @Sendable () async throws -> PullResult) async throws(ClientFailure) {
    do {
      try await client.open()
      try await withThrowingTaskGroup(of: Void.self) { group in
        defer { group.cancelAll() }
        group.addTask { try await watch() }
        group.addTask { try await FollowedHistory.$current.withValue(history) { try await pull(round) } }
        try await group.next()
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  /// The first update of each watch triggers a round, which covers everything before the watch began.
  private func watch() async throws {
    var outage = FollowOutage(warn: warn)
    while true {
      var isFirst = true
      var hasChange = false
      do throws(ClientFailure) {
        try await client.watch(history.request, warn: warn) { update in
          history.note(update)
          // Pieces arrive before the record that makes them visible.
          if isFirst
            || update.events.contains(where: { update.kind != .directory || DirectoryKey.isRecord($0.key) })
          {
            hasChange = true
          }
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

  private func pull(_ round: () async throws -> PullResult) async throws {
    var outage = FollowOutage(warn: warn)
    var pulled = 0
    var isIncomplete = false
    var isUnfinished = false
    var backoff = Self.incompleteBackoff
    while true {
      if !isIncomplete { backoff.reset() }
      try await waitForChange(
        after: pulled, atMost: isIncomplete ? backoff.next() : nil, orEndOfPush: isUnfinished)
      var seen: Int
      let deadline = ContinuousClock.now + Self.longestDelay
      repeat {
        seen = changes.withLock { $0 }
        try await Task.sleep(for: Self.quietTime)
      } while changes.withLock({ $0 }) > seen && .now < deadline
      do {
        let result = try await pushes.run(round)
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
      } catch {
        try await outage.wait(after: ClientFailure(error))
      }
    }
  }

  private func waitForChange(after count: Int, atMost limit: Duration?, orEndOfPush: Bool) async throws {
    guard orEndOfPush else { return try await waitForChange(after: count, atMost: limit) }
    try await withThrowingTaskGroup(of: Void.self) { group in
      defer { group.cancelAll() }
      group.addTask { try await waitForChange(after: count, atMost: limit) }
      group.addTask {
        try await pushes.waitUntilFinished()
        changes.update { $0 += 1 }
      }
      try await group.next()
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
