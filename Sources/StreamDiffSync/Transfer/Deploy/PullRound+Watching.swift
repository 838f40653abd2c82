import StreamDiffCore
import StreamDiffTransport

/// Finds out whether the source has moved on while a round works.
extension PullRound {
  /// How often a single pull reads its tag while it works.
  private static let tagInterval: Duration = .seconds(2)
  /// A source that takes longer does not hold the switch back.
  private static let tagTimeout: Duration = .seconds(10)

  /// Runs `body`, and meanwhile tells the machine of each move of the tag.
  /// - Parameter stops: whether a withdrawal cancels `body`. The result is then `nil`.
  @discardableResult
  func watchingTag<Value: Sendable>(
    stops: Bool, _ body: @escaping @Sendable (PullRound) async throws -> Value
  ) async throws -> Value? {
    guard driver.source.tag != nil else { return try await body(self) }
    return try await withThrowingTaskGroup(of: Value?.self) { group in
      defer { group.cancelAll() }
      group.addTask { try await body(self) }
      group.addTask {
        var seen = changes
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

  func confirm() async {
    guard let tag = driver.source.tag, let content = reader?.content else { return }
    // What the watch has seen counts even if the source no longer answers.
    if let target = movedTarget { driver.update { $0.observed(TagState(naming: target.content)) } }
    guard !machine.isWithdrawn,
      let state = try? await withDeadline(
        .now + Self.tagTimeout, { try await driver.source.state(of: tag, deploying: content) })
    else { return }
    driver.update { $0.observed(state) }
  }

  /// Asks a source without a tag whether it still offers the round's target.
  func confirmNewest() async {
    let isOvertaken = try? await withDeadline(.now + Self.tagTimeout) {
      guard let content = reader?.content else { return try await newestRoot().map { $0 != seal?.root } }
      return try await driver.source.newestContent().map { !$0.hasSameRoot(as: content) }
    }
    if isOvertaken == true { driver.update { $0.overtake() } }
  }

  /// - Returns: `nil` during a push.
  private func newestRoot() async throws -> Digest? {
    guard let reader else { return nil }
    let exclusions = try Exclusions(patterns: atomic?.trees.local.patterns ?? [], paths: options.paths)
    let found = try await reader.handshake.refusing(where: { $0.pushState != .finished }) {
      try await reader.client.root(of: reader.keyspace, without: exclusions, $0)
    }
    return try? found.get()
  }

  /// What the tag names, if the follower has seen it leave this round's version.
  var movedTarget: TagTarget? {
    guard driver.source.tag != nil, let content = reader?.content,
      let news = driver.source.following?.news.withLock({ $0 }),
      news.changes > changes, news.followed.target?.content != content
    else { return nil }
    return news.followed.target
  }

  /// Returns when the source has something else to deploy than what this round has dealt with.
  func waitForNewer(_ following: Following) async throws {
    let site = machine.site
    let running = machine.action == .exec ? site.current?.offer.content : nil
    let roots = [machine.target?.content, site.record.rejection?.content, running].compactMap { $0?.root }
    guard reader != nil, reader?.content == nil else {
      return try await following.news.waitUnlessCancelled { news in
        guard let target = news.followed.target, target != followed || reader != nil && news.changes > changes
        else { return nil }
        return target.content?.root.map(roots.contains) == true ? nil : ()
      }
    }
    while true {
      try await Task.sleep(for: .seconds(1))
      if let newest = try? await newestRoot(), newest != pulled?.deployedRoot ?? root, newest != seal?.root {
        return
      }
    }
  }
}
