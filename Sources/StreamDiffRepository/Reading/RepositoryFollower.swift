import StreamDiffCore
package import StreamDiffSync
import StreamDiffTransport

/// Polls the head of a repository, and pulls when a keyspace has a new state or the destination is edited.
package struct RepositoryFollower {
  /// What decides whether a version needs a round.
  private struct Content: Equatable {
    let root: Digest
    let deadlines: Digest?
    let hasUnfinishedPush: Bool

    init(_ choice: RepositoryPull.Choice) {
      root = choice.keyspace.position.root
      deadlines = choice.deadlines?.position.root
      hasUnfinishedPush = choice.keyspace.hasUnfinishedPush
    }
  }

  /// Each pause is the interval times a random factor, so that clients which start together drift apart.
  private static let jitter = 0.75...1.25

  package var interval = Duration.seconds(10)
  /// Whether to wait for the repository, its first version and the keyspace to appear.
  package var waitsForKeyspace = false
  /// An error ends the follower.
  package var beforeRound: @Sendable () async throws -> Void = {}

  private var pull: RepositoryPull
  private var options: PullOptions
  private let destination: TransferLocation
  private let watched: WatchedDestination
  private let observer: any TransferObserver

  private var catalog: Catalog?
  private var choice: RepositoryPull.Choice?
  private var indexes: RepositoryContent?
  private var nextPoll = ContinuousClock.now
  /// The storage's counters before the latest poll, which belongs to the round that it causes.
  private var counts = StorageCounts()
  /// The content of the latest round, and whether that round has made the destination equal to it.
  private var attempted: (content: Content, isSettled: Bool)?
  private var isTagMissing = false
  private var unfinishedSince: ContinuousClock.Instant?

  package init(
    _ pull: RepositoryPull, to destination: TransferLocation, options: PullOptions,
    observer: any TransferObserver
  ) {
    self.pull = pull
    self.destination = destination
    self.observer = observer
    watched = WatchedDestination(warn: observer.warn)
    self.options = options
    self.options.cache.watched = watched.tree
  }

  /// Runs until the task is cancelled.
  /// - Parameter onRound: takes the result of each round, unless it has only undone local edits.
  /// - Throws: `ClientFailure`, for example from the deletion guard.
  package mutating func run(onRound: (RepositoryPull.Result) -> Void) async throws {
    let loop = FollowLoop(.repositoryPull, warn: observer.warn)
    if waitsForKeyspace { loop.policy.expected.insert(.missing) }
    try await loop.run(waitingFirst: true) {
      guard let choice else { preconditionFailure("a round is due only for a version") }
      try await beforeRound()
      await watched.roundBegins()
      let isRepair = attempted.map { $0 == (Content(choice), true) } ?? false
      options.waitForNewer = { [pull, interval] in
        var newest: RepositoryPull.Choice = choice
        repeat {
          try await Task.sleep(for: interval)
          guard let catalog = try? await pull.repository.read(ifChangedSince: newest.catalog) else {
            continue
          }
          newest = (try? await pull.choose(in: catalog)) ?? newest
        } while Content(newest) == Content(choice)
      }
      do {
        let stored = pull.open(choice, reusing: indexes, since: counts)
        defer { indexes = stored.reusableContent }
        let result = try await pull.pull(stored, to: destination, options, observer, counts)
        let isComplete = result.pulled.outcome == .complete
        attempted = (Content(choice), isComplete)
        watched.roundEnded(result.pulled, options, isRepair: isRepair && isComplete)
        if !isRepair || !isComplete { onRound(result) }
        return result.pulled.outcome
      } catch {
        let failure = ClientFailure(error)
        guard isRepair, loop.ends(at: failure), !Task.isCancelled else {
          attempted = (Content(choice), isRepair && failure.cause == .destinationLocked)
          throw failure
        }
        watched.report(failedRepair: failure)
        return .complete
      }
    } waitForChange: {
      try await waitUntilDue(retrying: $0.map { .now + $0 }, loop)
    }
  }

  /// - Parameter retry: when to repeat a round that has left the destination different.
  private mutating func waitUntilDue(retrying retry: ContinuousClock.Instant?, _ loop: FollowLoop)
    async throws
  {
    let edit = AsyncCondition(false)
    try await withThrowingTaskGroup(of: Void.self) { group in
      defer { group.cancelAll() }
      group.addTask { [watched] in
        try await watched.waitForEdit()
        edit.update { $0 = true }
      }
      while true {
        try await withDeadline(nextPoll) { try await edit.waitUnlessCancelled { $0 ? true : nil } }
        counts = pull.repository.store.meter.counts
        let isEdited = edit.withLock { exchange(&$0, with: false) }
        if !isEdited {
          nextPoll = .now + interval * .random(in: Self.jitter)
          try await poll()
        }
        guard let choice else { continue }
        let mustWait = waits(for: choice.keyspace)
        guard let attempted, attempted.content == Content(choice) else {
          if mustWait { continue } else { return }
        }
        if isEdited || !attempted.isSettled && retry.map({ $0 <= .now }) == true { return }
        if attempted.isSettled { loop.succeeded() }
      }
    }
  }

  /// Reads the head, and the followed manifest if it is new.
  private mutating func poll() async throws {
    let latest: Catalog
    if let catalog {
      latest = try await pull.repository.read(ifChangedSince: catalog) ?? catalog
    } else {
      latest = try await pull.repository.read()
    }
    catalog = latest
    if case .tag(let name)? = pull.version, latest.head.tag(named: name) == nil {
      if !exchange(&isTagMissing, with: true) {
        observer.warn("the repository has no tag \(name); waiting for it, and DEST stays as it is")
      }
      choice = nil
      return
    }
    isTagMissing = false
    let selector: RepositoryHead.Selector = pull.version ?? .latest
    guard
      choice == nil || (try? choice?.catalog.head.version(selector)) != (try? latest.head.version(selector))
    else { return }
    choice = try await pull.choose(in: latest)
    // A keyspace that is added later must not change what is followed.
    pull.keyspace = choice?.keyspace.name
  }

  /// Whether to wait for a later version, because a backup has caught a push halfway. An atomic pull refuses that anyway.
  private mutating func waits(for keyspace: RepositoryManifest.Keyspace) -> Bool {
    guard keyspace.hasUnfinishedPush, options.deployment == nil, options.wait > .zero else {
      unfinishedSince = nil
      return false
    }
    if let unfinishedSince { return .now < unfinishedSince + options.wait }
    unfinishedSince = .now
    observer.warn(
      "keyspace \(keyspace.name) has an unfinished push: waiting up to \(TimeSpan(options.wait)) for a later version"
    )
    return true
  }
}
