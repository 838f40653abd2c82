package import StreamDiffCore
package import StreamDiffFiles
import Synchronization

/// A keyspace in a repository. A follower polls the head, and needs a round when the keyspace has a new state.
package final class RepositorySource: VersionSource {
  /// What decides whether a version needs a round.
  private struct Content: Equatable {
    let root: Digest
    let deadlines: Digest?
    let hasUnfinishedPush: Bool

    init(_ choice: RepositoryPull.Choice) {
      root = choice.position.root
      deadlines = choice.deadlines?.position.root
      hasUnfinishedPush = choice.hasUnfinishedPush
    }
  }

  private struct State {
    var pull: RepositoryPull
    /// The newest head that was read; `nil` if the next round has to read one.
    var catalog: Catalog?
    /// Whether a single pull has read `catalog` just before its first round.
    var isCatalogUnused: Bool = false
    var choice: RepositoryPull.Choice?
    /// What the latest round has read, or the next one will; `nil` for a missing tag.
    var announced: Content?
    /// The storage's counters before the poll that causes a round.
    var counts: StorageCounts?
    var opened: (keyspace: RepositoryKeyspace, counts: StorageCounts)?
    var isTagMissing: Bool = false
    /// Those of the choice that the latest round has read.
    var warnings: [String] = []
    /// Since when each poll has got an older head than `catalog`.
    var staleSince: ContinuousClock.Instant?
    var polls: Int = 0
    /// The followed tag in the head of the latest round.
    var resolvedTag: RepositoryHead.Tag?
    /// The key of that head.
    var resolvedSigner: VerifyingKey?
    /// Why the latest poll has failed. Until the next one, rounds get this error instead of asking the storage too.
    var pollFailure: ObjectStoreError?
  }

  /// Each pause is the interval times a random factor, so that clients which start together drift apart.
  private static let jitter: ClosedRange<Double> = 0.75...1.25

  /// The caches of a CDN expire at different times, so `deploy` takes older heads for no news this long.
  private static let staleTolerance: Duration = HeadCaching.standardAge * 3
  /// Web servers make an ETag of a file's size and time, which a copied head may share with its predecessor.
  private static let pollsPerFullRead: Int = 30
  /// The longest pause that `Retry-After` gets between two polls, because it also delays a rollback.
  private static let longestRequestedPause: Duration = .seconds(300)
  package static let standardInterval: Duration = .seconds(10)

  package let tag: VersionTag?
  package let following: Following?
  private let interval: Duration
  private let state: Mutex<State>
  /// Takes over from a pull that names no version. A follower signals that with `hasSeenStable`.
  private let stable: RepositorySource?
  private let hasSeenStable: AsyncCondition<Bool> = AsyncCondition(false)

  /// - Parameter isAtomic: whether a single pull keeps trees, and so must know that it reads a tag.
  package init(
    _ pull: RepositoryPull, following: Following? = nil, interval: Duration? = nil, isAtomic: Bool = false
  ) {
    tag = if case .tag(let name)? = pull.version, pull.root == nil { name } else { nil }
    self.following = following
    self.interval = interval ?? Self.standardInterval
    state = Mutex(State(pull: pull))
    let followsDefault = pull.namesNoVersion && (following != nil || isAtomic)
    stable = followsDefault ? RepositorySource(pull.atStable, following: following, interval: interval) : nil
  }

  package var stableSource: (any VersionSource)? { stable }

  /// The first round uses the head that it reads.
  package func hasStable() async throws -> Bool {
    let counts = repository.store.meter.counts
    let catalog = try await readHead()
    for source in [self, stable] {
      source?.state.withLock { ($0.catalog, $0.isCatalogUnused, $0.counts) = (catalog, true, counts) }
    }
    return try await catalog.defaultSelector() == .tag(.stable)
  }

  package func waitForStable() async throws {
    _ = try await hasSeenStable.waitUnlessCancelled { $0 ? true : nil }
  }

  package var follower: FollowPolicy.Follower { .repositoryPull }
  package var inputs: [PullInput] { repository.inputs }
  private var repository: Repository { state.withLock(\.pull.repository) }

  // MARK: Rounds

  package func beginRound(in space: PullSpace) async {
    await FileThreads.run { self.repository.source.beginRound(in: space) }
  }

  package func endRound(keepingDownloads: Bool) async {
    state.withLock(\.opened)?.keyspace.cancelReads()
    await FileThreads.run { self.repository.source.endRound(keepingDownloads: keepingDownloads) }
  }

  package func resolve(for query: SourceQuery) async throws -> (
    reader: VersionReader?, position: SourcePosition?
  ) {
    let counts = state.withLock { $0.counts.take() } ?? repository.store.meter.counts
    // A single pull resolves again after it has met another pull, which may have read a newer head.
    let isCurrent = following != nil || state.withLock { exchange(&$0.isCatalogUnused, with: false) }
    let catalog =
      if isCurrent, let known = state.withLock(\.catalog) { known } else { try await readHead() }
    if let objection = query.recordedHead.flatMap({ FollowedHead($0) })?.objection(toSignerOf: catalog) {
      state.withLock { $0.catalog = nil }
      throw ClientFailure(
        .refused, "\(repository.store.address) is out of date or was tampered with: \(objection)"
      )
      .caused(by: .switchHeld)
    }
    let followed = query.followed.head.flatMap { FollowedHead($0) }
    let channel = state.withLock(\.pull.application) == nil ? nil : tag
    if let objection = followed?.objection(to: catalog, on: channel) {
      state.withLock { $0.catalog = nil }
      let remedy = channel == nil ? "" : "after a restore of the storage, publish new content; otherwise "
      throw ClientFailure(
        .refused,
        "\(repository.store.address) does not continue the history that this pull has followed: \(objection); "
          + remedy + query.lossAdvice
      ).caused(by: .switchHeld)
    }
    state.withLock { state in
      state.resolvedTag = tag.flatMap(catalog.head.tag(named:))
      state.resolvedSigner = catalog.signer
    }
    let position = SourcePosition.repository(
      head: FollowedHead(catalog, on: channel, after: followed).text)
    guard let choice = try await choose(in: catalog) else { return (nil, position) }
    let stored = state.withLock { state in
      let stored = state.pull.open(choice, reusing: state.opened?.keyspace.reusableContent, since: counts)
      (state.opened, state.announced) = ((stored, counts), Content(choice))
      state.warnings = choice.warnings
      return stored
    }
    guard let named = tag.flatMap(catalog.head.tag(named:)) else { return (VersionReader(stored), position) }
    let move = VersionLog.Move(from: named.previous, to: named.version)
    return (VersionReader(stored).noting([move], to: .init(version: named.version, root: nil)), position)
  }

  /// A head records only the last move of a tag.
  package func state(of tag: VersionTag, deploying content: MachineReport.Content) async throws -> TagState {
    guard let named = try await readHead().head.tag(named: tag) else { return TagState(naming: nil) }
    return TagState(
      naming: .init(version: named.version, root: nil),
      moves: [.init(from: named.previous, to: named.version)])
  }

  /// libcurl has already closed the connection of a request that has failed or was cancelled.
  package func dropConnection() {}

  package func newestContent() async throws -> MachineReport.Content? {
    try await choose(in: readHead()).map { .init(version: $0.version, root: $0.position.root) }
  }

  package func reader(of content: MachineReport.Content) async throws -> VersionReader? {
    var pull = state.withLock(\.pull)
    let catalog = try await readHead()
    let isListed = catalog.head.versions.contains { $0.number == content.version }
    guard isListed || content.root != nil else { return nil }
    pull.root = content.root
    pull.version = content.root == nil ? .number(content.version) : nil
    let choice = try await pull.choose(in: catalog)
    return VersionReader(pull.open(choice, reusing: nil, since: repository.store.meter.counts))
  }

  /// Machines send no reports here, so the tag's previous version counts as good, and no majority is known.
  package func fallback(from content: MachineReport.Content, for process: UInt64?, needsMajority: Bool)
    async throws -> MachineReport.Content?
  {
    guard !needsMajority, let tag, let named = try await readHead().head.tag(named: tag),
      named.version == content.version, let previous = named.previous, previous < named.version
    else { return nil }
    return try await reader(of: .init(version: previous, root: nil))?.content
  }

  /// Adds the repository's figures to the result of the latest round.
  package func complete(_ pulled: PullResult, warn: (String) -> Void) -> RepositoryPull.Result {
    if let stable, stable.state.withLock(\.opened) != nil {
      return stable.complete(pulled, warn: warn)
    }
    guard let (stored, counts) = state.withLock(\.opened) else {
      preconditionFailure("a result without a round")
    }
    state.withLock(\.warnings).forEach(warn)
    if let reason = pulled.patchFailure {
      warn("read the layers, because the repository's patch did not apply: \(reason)")
    }
    return RepositoryPull.Result(
      keyspace: stored.name, pulled: pulled.read(from: stored),
      requests: (repository.store.meter.counts - counts).requests, time: stored.time)
  }

  // MARK: Polling

  package func watch(_ following: Following) async throws {
    let loop = following.makeWatchLoop(.repositoryPull)
    if following.waitsForKeyspace { loop.policy.expected.insert(.missing) }
    var needsRound = true
    try await loop.run {
      let counts = repository.store.meter.counts
      let catalog = try await poll()
      let choice = try await choose(in: catalog)
      // A round records the head in DEST. Otherwise an older head could bring a version that came and went between two polls.
      let named = tag.flatMap(catalog.head.tag(named:))
      if following.isUnattended, state.withLock({ exchange(&$0.resolvedTag, with: named) }) != named {
        needsRound = true
      }
      if following.isUnattended,
        state.withLock({ exchange(&$0.resolvedSigner, with: catalog.signer) }) != catalog.signer
      {
        needsRound = true
      }
      let content = choice.map(Content.init)
      let isNew = state.withLock { exchange(&$0.announced, with: content) } != content
      if exchange(&needsRound, with: false) || isNew {
        state.withLock { $0.counts = counts }
        following.requestRound()
      }
      return .complete
    } waitForChange: { _ in
      let requested = state.withLock { $0.pollFailure?.requestedDelay } ?? .zero
      // Machines that were told the same time must not return together.
      let pause = min(requested * .random(in: 1...Self.jitter.upperBound), Self.longestRequestedPause)
      try await Task.sleep(for: max(pause, interval * .random(in: Self.jitter)))
    } classify: { error in
      if following.isUnattended {
        // DEST remembers the head, and another pull may have accepted a different one since.
        repository.forgetHeadsOfThisProcess()
        state.withLock { ($0.catalog, $0.choice) = (nil, nil) }
        following.news.update { $0.followed = TagFollowing() }
        if !exchange(&needsRound, with: true) || following.news.withLock(\.changes) == 0 {
          following.requestRound()
        }
      }
      return ClientFailure(error)
    }
  }

  private func poll() async throws -> Catalog {
    do {
      let catalog = try await requestHead()
      state.withLock { $0.pollFailure = nil }
      return catalog
    } catch {
      state.withLock { $0.pollFailure = error as? ObjectStoreError }
      throw error
    }
  }

  private func readHead() async throws -> Catalog {
    if let failure = state.withLock(\.pollFailure) { throw failure }
    return try await requestHead()
  }

  private func requestHead() async throws -> Catalog {
    let read =
      if let known = state.withLock(\.catalog) {
        try await readHead(after: known)
      } else { try await state.withLock(\.pull).readHead() }
    return state.withLock { state in
      // The poll and a round may read at the same time.
      if let other = state.catalog, other.isNewer(than: read) { return other }
      state.catalog = read
      return read
    }
  }

  private func readHead(after known: Catalog) async throws -> Catalog {
    do {
      let polls = state.withLock { state in
        state.polls += 1
        return state.polls
      }
      let readsAll = repository.store.address.isWeb && polls.isMultiple(of: Self.pollsPerFullRead)
      let changed = readsAll ? try await repository.read() : try await repository.read(ifChangedSince: known)
      state.withLock { $0.staleSince = nil }
      return changed ?? known
    } catch let error as RepositoryError where error.code == .stale {
      let isTolerated = state.withLock { state in
        let since = state.staleSince ?? .now
        state.staleSince = since
        return state.pull.application != nil && .now < since + Self.staleTolerance
      }
      guard isTolerated else { throw error }
      return known
    }
  }

  /// Reads the followed manifest if it is new.
  /// - Returns: `nil` if a follower's tag is missing.
  private func choose(in catalog: Catalog) async throws -> RepositoryPull.Choice? {
    let (pull, known) = state.withLock { ($0.pull, $0.choice) }
    guard let following else { return try await pull.choose(in: catalog) }
    if stable != nil, try await catalog.defaultVersion() != .newest {
      hasSeenStable.update { $0 = true }
      // The driver cancels this source, and goes on with `stable`.
      while true { try await Task.sleep(for: Self.longestRequestedPause) }
    }
    let selector = pull.selector(in: catalog.head)
    let isKnown =
      known != nil && (try? known?.catalog.head.version(selector)) == (try? catalog.head.version(selector))
    var choice: RepositoryPull.Choice?
    var absence: String?
    if let tag, catalog.head.tag(named: tag) == nil {
      absence = "the repository has no tag \(tag)"
    } else {
      do { choice = isKnown ? known : try await pull.choose(in: catalog) } catch let removal as StableRemoved
      {
        absence = "\(removal.source) has no channel stable"
      }
    }
    if !state.withLock({ exchange(&$0.isTagMissing, with: absence != nil) }), let absence {
      following.warn("\(absence); waiting for it, and changing nothing")
    }
    if let choice {
      state.withLock { state in
        state.choice = choice
        // A keyspace that is added later must not change what is followed.
        state.pull.keyspace = choice.keyspace.name
        state.pull.needsStableInBackup = choice.stable != nil
      }
    }
    let target = choice.map { TagTarget.version($0.version, root: $0.position.root) } ?? .missing
    following.news.update { $0.followed.observe(target, at: LogIndex(catalog.head.generation)) }
    if choice == nil, state.withLock({ $0.announced.take() }) != nil { following.requestRound() }
    return choice
  }
}
