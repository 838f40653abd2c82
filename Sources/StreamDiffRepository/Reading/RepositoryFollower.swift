import StreamDiffCore
package import StreamDiffSync
import StreamDiffTransport

/// Polls the head of a repository, and pulls when a keyspace has a new state or the destination is edited.
///
/// It fails at once until a round has worked, so that a wrong address or key is noticed. Afterwards it outlasts whatever
/// the storage does wrong, because caches serve stale objects and operators repair damage.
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
  /// The content of the latest round, and when to repeat that round if it has left the destination different.
  private var attempted: (content: Content, retry: ContinuousClock.Instant?)?
  /// For skipped files, a failed activation, a full disk and damage. The cause may be permanent.
  private var backoff = Backoff(from: .seconds(1), to: .seconds(60))
  private var unfinishedSince: ContinuousClock.Instant?
  private var hasWorked = false
  private var lastWarning: String?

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
    var settled: Content?
    while true {
      let choice = try await waitUntilDue()
      try await beforeRound()
      await watched.roundBegins()
      let before = settled.take()
      do {
        let result = try await round(of: choice)
        if attempted?.retry == nil { settled = Content(choice) }
        noteSuccess()
        if before != nil, before == settled {
          watched.report(repair: result.pulled)
        } else {
          watched.report(editsIn: result.pulled, options)
          onRound(result)
        }
      } catch let failure as ClientFailure where failure.hasUnfinishedPush {
        attempted = (Content(choice), nil)
        noteSuccess()
        hasWorked = true
        observer.warn(failure.detail)
      } catch {
        attempted = (Content(choice), .now + backoff.next())
        do { try outlast(error) } catch  where before == Content(choice) && !Task.isCancelled {
          (attempted, settled) = ((Content(choice), nil), before)
          watched.report(failedRepair: ClientFailure(error))
        }
      }
    }
  }

  private mutating func round(of choice: RepositoryPull.Choice) async throws -> RepositoryPull.Result {
    if attempted?.content != Content(choice) { backoff.reset() }
    let stored = pull.open(choice, reusing: indexes, since: counts)
    defer { indexes = stored.reusableContent }
    let result = try await pull.pull(stored, to: destination, options, observer, counts)
    watched.roundEnded(result.pulled)
    let isIncomplete = result.pulled.hasSkippedFiles || result.pulled.deployed?.activationFailure != nil
    if !isIncomplete { backoff.reset() }
    attempted = (Content(choice), isIncomplete ? .now + backoff.next() : nil)
    hasWorked = true
    return result
  }

  // MARK: Between rounds

  private mutating func waitUntilDue() async throws -> RepositoryPull.Choice {
    let isEdited = AsyncCondition(false)
    return try await withThrowingTaskGroup(of: Void.self) { group in
      defer { group.cancelAll() }
      group.addTask { [watched] in
        try await watched.waitForEdit()
        isEdited.update { $0 = true }
      }
      while true {
        try await withDeadline(nextPoll) { try await isEdited.waitUnlessCancelled { $0 ? true : nil } }
        counts = pull.repository.store.meter.counts
        if isEdited.withLock({ exchange(&$0, with: false) }) {
          attempted?.retry = .now
        } else {
          nextPoll = .now + interval * .random(in: Self.jitter)
          do { try await poll() } catch {
            try outlast(error)
            continue
          }
        }
        if let choice, isDue(choice) { return choice }
        if attempted?.retry == nil { noteSuccess() }
      }
    }
  }

  /// Reads the head, and the latest manifest if it is new.
  private mutating func poll() async throws {
    let latest: Catalog
    if let catalog {
      latest = try await pull.repository.read(ifChangedSince: catalog) ?? catalog
    } else {
      latest = try await pull.repository.read()
    }
    catalog = latest
    guard choice?.catalog.head.versions.last != latest.head.versions.last || choice == nil else { return }
    choice = try await pull.choose(in: latest)
    // A keyspace that is added later must not change what is followed.
    pull.keyspace = choice?.keyspace.name
  }

  private mutating func isDue(_ choice: RepositoryPull.Choice) -> Bool {
    let mustWait = waits(for: choice.keyspace)
    guard let attempted, attempted.content == Content(choice) else { return !mustWait }
    return attempted.retry.map { $0 <= .now } ?? false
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

  // MARK: Failures

  /// Warns once of each failure that may pass.
  /// - Throws: any other failure.
  private mutating func outlast(_ error: any Error) throws {
    try Task.checkCancellation()
    let failure = ClientFailure(error)
    let isMissing = (error as? RepositoryError)?.code == .notFound
    // The storage may also deny access for a while, for example until credentials are renewed.
    let mayPass =
      isMissing || error is ObjectStoreError || failure.isResumable || failure.isOutOfSpace
      || failure.kind == .verification || failure.kind == .unreachable
    guard hasWorked && mayPass || waitsForKeyspace && isMissing else { throw failure }
    if exchange(&lastWarning, with: failure.detail) != failure.detail {
      observer.warn("\(failure.detail); trying again")
    }
  }

  private mutating func noteSuccess() {
    if lastWarning.take() != nil { observer.warn("the transfer works again") }
  }
}
