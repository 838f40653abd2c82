import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// Copies what a `MirrorPlan` asks for, with one `MirrorTransfer` at a time.
final class KeyspaceMirror: Sendable {
  /// The time between two looks at the channels while the source's group is idle, and while it is not.
  private static let idlePeriod: Duration = .seconds(5)
  private static let busyPeriod: Duration = .milliseconds(500)

  private let link: MirrorLink
  private let plan: Mutex<MirrorPlan>
  private let tags: MirrorTags
  /// The source's log at the last look; `nil` if it had none.
  private let sourceLog: Mutex<VersionLog?> = Mutex(nil)

  private var options: MirrorOptions { link.options }

  init(_ link: MirrorLink, scope: MirrorPlan.Scope) {
    self.link = link
    plan = Mutex(MirrorPlan(scope, isAtomic: link.options.isAtomic))
    tags = MirrorTags(of: link.keyspace, warn: link.options.onWarning)
  }

  func run() async throws -> MirrorResult {
    try await readLogs()
    let first = plan.withLock { $0 }
    if options.acceptsLoss {
      link.state.withLock { $0.mayLose = Set([first.main] + first.outdated.map { .channel($0) }) }
    }
    var others: [MirrorResult] = []
    if first.beginsWithOthers {
      for channel in first.outdated { others.append(try await copy(.channel(channel))) }
    }
    if options.follows { try await follow() }
    return try await copyOnce(after: others)
  }

  // MARK: A single run

  /// A channel that the target refuses does not hold back the others.
  private func copyOnce(after earlier: [MirrorResult]) async throws -> MirrorResult {
    let main = plan.withLock(\.main)
    var result = try await copy(main)
    var failures = await removeLeftovers()
    var others = earlier
    for channel in plan.withLock(\.outdated) {
      do { others.append(try await copy(.channel(channel))) } catch {
        try Task.checkCancellation()
        failures.append(ClientFailure(error).preceded(by: "channel \(channel): "))
      }
    }
    // The version of a channel has become the target's newest.
    if main.channel == nil, others.count > earlier.count { result = try await copy(main) }
    try await copyLedger()
    for failure in failures.dropLast() { options.onWarning(failure.detail) }
    if let failure = failures.last { throw failure }
    result.others = others
    link.addTotals(to: &result)
    return result
  }

  private func copy(_ subject: MirrorPlan.Subject) async throws -> MirrorResult {
    var transfer = MirrorTransfer(subject, over: link, follows: false, deletions: nil)
    let result = try await transfer.run()
    if let channel = subject.channel { plan.withLock { $0.didCopy(channel, root: result.root) } }
    return result
  }

  // MARK: Following

  private func follow() async throws -> Never {
    var main = plan.withLock(\.main)
    var deletions = makeDeletions()
    while true {
      try await follow(main, counting: deletions)
      try? await readLogs()
      if plan.withLock(\.main) == main {
        try await serveOthers()
      } else {
        main = plan.withLock(\.main)
        deletions = makeDeletions()
      }
    }
  }

  private func makeDeletions() -> MirrorDeletions? {
    options.deletesAnyway ? nil : MirrorDeletions(stops: options.stopsOnMassDeletion, warn: options.onWarning)
  }

  /// Returns after a complete round if other channels need work, or at once if the plan has another main subject.
  private func follow(_ main: MirrorPlan.Subject, counting deletions: MirrorDeletions?) async throws {
    let hasOtherWork = plan.withLock(\.hasOtherWork)
    link.state.withLock { $0.yields = hasOtherWork }
    try await withThrowingTaskGroup(of: Void.self) { group in
      defer { group.cancelAll() }
      group.addTask { [link] in
        var transfer = MirrorTransfer(main, over: link, follows: true, deletions: deletions)
        _ = try await transfer.run()
      }
      group.addTask { try await self.watch(while: main) }
      try await group.next()
    }
  }

  /// The rounds report a group that does not answer.
  private func watch(while main: MirrorPlan.Subject) async throws {
    while plan.withLock(\.main) == main {
      try await Task.sleep(for: Self.busyPeriod)
      try await waitForChange()
      try? await readLogs()
      if plan.withLock(\.hasOtherWork) { link.state.withLock { $0.yields = true } }
      try? await copyLedger()
    }
  }

  private func waitForChange() async throws {
    try await link.state.waitUnlessCancelled { $0.origin?.isVersioned == false ? nil : () }
    let known: LogIndex = sourceLog.withLock { $0?.index } ?? .maximum
    _ = try await withDeadline(.now + Self.idlePeriod) { [link] in
      try await link.state.waitUnlessCancelled { state -> Bool? in
        guard let index = state.sourceIndex else { return nil }
        return index > known || state.isLedgerDue ? true : nil
      }
    }
  }

  /// Copies the other channels until they are done, or the main one moves.
  private func serveOthers() async throws {
    for failure in await removeLeftovers() { options.onWarning(failure.detail) }
    let mainVersion = plan.withLock(\.mainVersion)
    for channel in plan.withLock(\.outdated) {
      do {
        guard try await copy(channel, whileMainNames: mainVersion) else { return }
      } catch {
        try Task.checkCancellation()
        // If the target was detached or taken over, the next round of the main subject ends the mirror.
        let failure = ClientFailure(error)
        if !failure.isResumable { plan.withLock { $0.skip(channel) } }
        return options.onWarning("channel \(channel) is not copied: \(failure.detail)")
      }
    }
  }

  /// - Returns: `false` if the copy was given up, because the main channel has moved or this one was removed.
  private func copy(_ channel: VersionTag, whileMainNames version: UInt64?) async throws -> Bool {
    try await withThrowingTaskGroup(of: Bool.self) { group in
      defer { group.cancelAll() }
      group.addTask {
        _ = try await self.copy(.channel(channel))
        return true
      }
      group.addTask {
        repeat {
          try await Task.sleep(for: Self.busyPeriod)
          try? await self.readSourceLog()
        } while self.plan.withLock { $0.mainVersion == version && $0.outdated.contains(channel) }
        return false
      }
      return try await group.next() ?? false
    }
  }

  // MARK: Logs and ledgers

  private func readLogs() async throws {
    guard plan.withLock(\.readsSource) else { return }
    try await readSourceLog()
    guard plan.withLock(\.copiesAllChannels) else { return tags.check(sourceLog.withLock { $0 }) }
    let log = try await log(of: link.target, side: "target")
    plan.withLock { $0.note(target: log) }
  }

  private func readSourceLog() async throws {
    let log = try await log(of: link.source, side: "source")
    let former = sourceLog.withLock { exchange(&$0, with: log) }
    if former?.versions != log?.versions { link.state.withLock { $0.isLedgerDue = true } }
    let isNewlyRemoved = plan.withLock { plan in
      let wasRemoved = plan.isStableRemoved
      plan.note(source: log)
      // Without another channel, the round of `stable` says this.
      return plan.isStableRemoved && !wasRemoved && plan.main != .channel(.stable)
    }
    if isNewlyRemoved {
      options.onWarning(
        "channel stable of keyspace \(link.keyspace) was removed, so the target's stays where it is")
    }
  }

  private func log(of client: StreamDiffClient, side: String) async throws -> VersionLog? {
    do { return try await client.versions(of: link.keyspace).log() } catch {
      guard error.missingKeyspace != nil || error.isNotVersioned else {
        throw error.preceded(by: "\(side): ")
      }
      return nil
    }
  }

  /// Tells the target what the source has withdrawn and kept back, so that its checks still hold after a failover.
  private func copyLedger() async throws {
    let isWanted = plan.withLock { $0.copiesAllChannels || $0.main.channel != nil }
    let isDue = link.state.withLock { $0.sourceIndex != nil && exchange(&$0.isLedgerDue, with: false) }
    guard isDue, isWanted else { return }
    do {
      let ledger = try await link.source.versions(of: link.keyspace).ledger()
      try await link.target.versions(of: link.keyspace).amend(by: ledger)
    } catch {
      link.state.withLock { $0.isLedgerDue = true }
      throw error.preceded(by: "the withdrawals of \(link.keyspace) were not copied: ")
    }
  }

  private func removeLeftovers() async -> [ClientFailure] {
    guard let source = link.state.withLock(\.origin)?.identity else { return [] }
    let versions = link.target.versions(of: link.keyspace)
    var failures: [ClientFailure] = []
    for channel in plan.withLock(\.leftovers) {
      do {
        let moves = try await versions.position(of: channel).moves
        guard MirrorPlan.hasCreated(channelWith: moves, from: source) else {
          plan.withLock { $0.skip(channel) }
          continue
        }
        try await versions.untag(channel.description)
        plan.withLock { $0.didRemove(channel) }
        options.onWarning("removed channel \(channel) from the target, as the source has")
      } catch {
        if !error.isResumable { plan.withLock { $0.skip(channel) } }
        failures.append(error.preceded(by: "channel \(channel) stays on the target: "))
      }
    }
    return failures
  }
}
