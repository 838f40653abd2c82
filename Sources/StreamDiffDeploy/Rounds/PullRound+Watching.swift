import StreamDiffCore
import StreamDiffTransport

/// Finds out whether the source has moved on while a round works.
extension PullRound {
  /// How often a single pull reads its tag while it works.
  private static let tagInterval: Duration = .seconds(2)
  /// A source that takes longer has not answered.
  private static let tagTimeout: Duration = .seconds(10)
  /// Allows for a new connection on a slow link.
  private static let reconnectTimeout: Duration = .seconds(30)

  /// The action has exceeded `DeploymentMachine.timeLimit`.
  struct Overdue: Error {}

  /// Runs `body`, and meanwhile tells the machine of each move of the tag.
  /// - Parameter stops: whether a withdrawal cancels `body`. The result is then `nil`.
  /// - Throws: also `Overdue`.
  @discardableResult
  func watchingTag<Value: Sendable>(
    stops: Bool, _ body: @escaping @Sendable (PullRound) async throws -> Value
  ) async throws -> Value? {
    try await withThrowingTaskGroup(of: Value?.self) { group in
      defer { group.cancelAll() }
      group.addTask { try await body(self) }
      if let limit = machine.timeLimit {
        group.addTask {
          try await Task.sleep(for: limit)
          throw Overdue()
        }
      }
      guard driver.source.tag != nil else { return try await group.next() ?? nil }
      group.addTask {
        var seen = source.changes
        while !(stops && machine.isObsolete) {
          if let news = driver.source.following?.news {
            seen = try await news.waitUnlessCancelled { [seen] in $0.changes > seen ? $0.changes : nil }
          } else {
            try await Task.sleep(for: Self.tagInterval)
          }
          try Task.checkCancellation()
          await confirm()
        }
        return nil
      }
      return try await group.next() ?? nil
    }
  }

  func awaitTurn() async throws {
    driver.observer.warn("\(machine.target.content?.name ?? "") is ready, and waits for this machine's turn")
    try await driver.wait { $0.rules.awaitsTurn && !$0.isObsolete ? nil : () }
  }

  /// Asks the source whether the round's target still stands.
  ///
  /// A round asks just before each switch. Without an answer, it switches anyway unless `DeploymentMachine.needsAnswer`
  /// holds.
  func confirmTarget(reconnecting: Bool) async throws -> Event {
    if reconnecting { driver.source.dropConnection() }
    let timeout = reconnecting ? Self.reconnectTimeout : Self.tagTimeout
    let isAnswered =
      if driver.source.tag == nil {
        await confirmNewest(within: timeout)
      } else {
        await confirm(within: timeout)
      }
    try Task.checkCancellation()
    return isAnswered ? .done : .unanswered
  }

  /// - Returns: `false` if the source has not answered.
  @discardableResult
  func confirm(within timeout: Duration = Self.tagTimeout) async -> Bool {
    guard driver.source.tag != nil, reader?.content != nil else { return true }
    driver.noteChannel()
    // What the watch has seen counts even if the source no longer answers.
    if let target = source.movedTarget { driver.update { $0.observed(TagState(naming: target.content)) } }
    if machine.target.isWithdrawn { return true }
    guard let state = await source.tagState(within: timeout) else { return false }
    driver.noteChannel()
    driver.update { $0.observed(state) }
    return true
  }

  /// Asks a source without a tag whether it still offers the round's target.
  /// - Returns: `false` if the source has not answered.
  private func confirmNewest(within timeout: Duration) async -> Bool {
    let isOvertaken = try? await withDeadline(.now + timeout) {
      guard let content = reader?.content else {
        return try await newestRoot().map { $0 != seal?.root } ?? false
      }
      return try await driver.source.newestContent().map { !$0.hasSameRoot(as: content) } ?? false
    }
    if isOvertaken == true { driver.note(.overtaken) }
    return isOvertaken != nil
  }

  /// - Returns: `nil` during a push.
  private func newestRoot() async throws -> Digest? {
    guard let reader else { return nil }
    let exclusions = try Exclusions(patterns: trees.local.patterns, paths: options.paths)
    let found = try await reader.handshake.refusing(where: { $0.pushState != .finished }) {
      try await reader.client.root(of: reader.keyspace, without: exclusions, $0)
    }
    return try? found.get()
  }

  /// Returns when the source has something else to deploy than what this round has dealt with.
  func waitForNewer(_ following: Following) async throws {
    try await withThrowingTaskGroup(of: Void.self) { group in
      defer { group.cancelAll() }
      group.addTask { try await waitForMove(following) }
      group.addTask { try await driver.wait { $0.rules.isMissingTurn ? () : nil } }
      try await group.next()
    }
  }

  private func waitForMove(_ following: Following) async throws {
    let site = machine.site
    let running = machine.action == .exec ? site.current?.offer.content : nil
    let handled = [
      machine.target.content, machine.target.substituted, site.record.rejection?.content, running,
    ]
    let roots = handled.compactMap { $0?.root }
    guard reader != nil, reader?.content == nil else {
      return try await following.news.waitUnlessCancelled { news in
        guard let target = news.followed.target,
          target != source.followed || reader != nil && news.changes > source.changes
        else { return nil }
        // While its rollout advances, a candidate is newer than what the tag names.
        if let candidate = news.followed.channel?.rollout?.candidate, candidate == reader?.content {
          return nil
        }
        return target.content?.root.map(roots.contains) == true ? nil : ()
      }
    }
    var known = pulled?.deployedRoot ?? root
    while true {
      try await Task.sleep(for: .seconds(1))
      guard let newest = try? await newestRoot() else { continue }
      // The round may have failed before it learned a root.
      known = known ?? newest
      if newest != known, newest != seal?.root { return }
    }
  }
}

extension PullRound {
  /// Whether the live version was rolled back while this machine was away, so that it goes straight to a later one.
  var hasMissedWithdrawal: Bool {
    guard let state = reader?.tagState, let live = machine.live.current else { return false }
    return state.hasWithdrawn(live.offer.content)
  }
}
