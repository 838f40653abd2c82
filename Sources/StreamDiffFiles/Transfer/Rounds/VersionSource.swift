package import StreamDiffCore

/// Where a pull gets its versions: a server, or a repository.
package protocol VersionSource: Sendable {
  /// `nil` unless the pull reads a tag that may move.
  var tag: VersionTag? { get }
  /// `nil` for a single pull.
  var following: Following? { get }
  var follower: FollowPolicy.Follower { get }
  /// The local files that reading the source needs.
  var inputs: [PullInput] { get }

  /// Whether the source passes over a server that DEST has refused.
  var avoidsServer: Bool { get }
  /// `nil` unless the source is a server.
  var groupMemory: GroupMemory? { get }
  /// The keyspace whose history a server reports; `nil` for other sources.
  var followedKeyspace: KeyspaceName? { get }

  /// Whether the source applies `DefaultVersion` by itself, and so reads `stable` without having a tag.
  var readsDefaultVersion: Bool { get }

  /// The same source at the channel `stable`; `nil` unless the pull names no version, and has to apply `DefaultVersion`.
  var stableSource: (any VersionSource)? { get }

  /// Whether a single pull has to read `stableSource`.
  /// - Throws: `.refused` if the channel was removed.
  func hasStable() async throws -> Bool

  /// Returns when a follower has to read `stableSource`. A round that notices it first waits until it is cancelled.
  func waitForStable() async throws

  /// Adds to `following.news` until the task is cancelled. An error ends the follower.
  func watch(_ following: Following) async throws

  /// Tells the source where the next round may keep files.
  func beginRound(in space: PullSpace) async

  /// Frees the memory of a round.
  /// - Parameter keepingDownloads: whether a later round may need what has arrived so far.
  func endRound(keepingDownloads: Bool) async

  /// Finds what to pull now. Only a follower's source returns without a reader; any other throws.
  func resolve(for query: SourceQuery) async throws -> (
    reader: VersionReader?, position: SourcePosition?
  )

  /// Reads the tag again, while a round deploys `content`.
  func state(of tag: VersionTag, deploying content: MachineReport.Content) async throws -> TagState

  /// Makes the next question use a new connection.
  func dropConnection()

  /// What a round would resolve now without a tag; `nil` if only a session can tell.
  func newestContent() async throws -> MachineReport.Content?

  /// Finds an earlier version by its root, or by its number if the root is unknown.
  /// - Returns: `nil` if the source no longer has it.
  func reader(of content: MachineReport.Content) async throws -> VersionReader?

  /// The tag's last good version before `content`.
  /// - Parameter needsMajority: whether `content` must have failed on most machines other than that of `process`.
  func fallback(from content: MachineReport.Content, for process: UInt64?, needsMajority: Bool) async throws
    -> MachineReport.Content?
}

extension VersionSource {
  package var avoidsServer: Bool { false }
  package var groupMemory: GroupMemory? { nil }
  package var followedKeyspace: KeyspaceName? { nil }
  package var readsDefaultVersion: Bool { false }
  package var stableSource: (any VersionSource)? { nil }

  package func hasStable() async throws -> Bool { false }
  package func waitForStable() async throws { try await waitForCancellation() }

  package func beginRound(in space: PullSpace) async {}
  package func endRound(keepingDownloads: Bool) async {}

  package func fallback(from content: MachineReport.Content, for process: UInt64?, needsMajority: Bool)
    async throws -> MachineReport.Content?
  { nil }
}

/// The choices of a continuous pull that concern its source, and what the source has seen.
package struct Following: Sendable {
  package struct News: Sendable {
    /// Counts the reasons for a round.
    package var changes: Int = 0
    /// What the pull follows. A server reports it only for a tag.
    package var followed: TagFollowing = TagFollowing()
  }

  package private(set) var news: AsyncCondition<News> = AsyncCondition(News())
  package let options: PullOptions
  package let warn: @Sendable (String) -> Void
  /// Whether to wait for the first push.
  package var waitsForKeyspace: Bool = false
  /// Whether a change of a deadline alone is a reason for a round.
  package var followsDeadlines: Bool = false
  /// Whether a version that changes only other paths needs a round, so that the report names it.
  package var reports: Bool = false
  /// The time between a server's heartbeats, and who learns whether the server accepts it.
  package var heartbeats: (interval: Duration, reporter: PullReporter?)?

  package init(_ options: PullOptions, warn: @escaping @Sendable (String) -> Void) {
    self.options = options
    self.warn = warn
  }

  package var isUnattended: Bool { options.layout?.isUnattended == true }

  /// Whether the follower of a tag waits for its turn in a rollout in batches. The leader must get its reports.
  package var takesTurns: Bool { reports && options.layout != nil && !options.isDryRun }

  /// - Returns: whether the follower needs a round.
  func observe(_ target: TagTarget, rollout: BatchRollout?, at index: LogIndex) -> Bool {
    news.update { $0.followed.observe(target, rollout: takesTurns ? rollout : nil, at: index) }
  }

  /// The same choices for another source, whose first round must wait for its own watch.
  var withoutNews: Following {
    var following = self
    following.news = AsyncCondition(News())
    return following
  }

  package func requestRound() { news.update { $0.changes += 1 } }

  /// The loop for `VersionSource.watch`. That of an unattended follower is silent, and leaves its failures to the rounds.
  package func makeWatchLoop(_ follower: FollowPolicy.Follower) -> FollowLoop {
    let loop = FollowLoop(follower) { if !isUnattended { warn($0) } }
    loop.policy.isUnattended = isUnattended
    return loop
  }
}

/// Reads what a source has resolved, for one round.
package struct VersionReader: Sendable {
  package let client: any PullClient
  package let keyspace: KeyspaceName
  /// `nil` if only a session can tell.
  package internal(set) var content: MachineReport.Content?
  /// Whether `content` is a rollout's candidate, which the tag does not name yet.
  package var isCandidate: Bool = false
  /// Whether the running version has its number from another history.
  package var isRenumbered: Bool = false
  /// How the tag came to its version; `nil` if the follower has watched it get there.
  package var tagState: TagState?
  package var handshake: Handshake = Handshake()
  var pushes: PushWaiter?
  /// Set if a running push can change what a single pull finds.
  var server: StreamDiffClient?
  /// Where the server stood at the latest session, if `resolve` has not told.
  package var position: @Sendable () async throws -> SourcePosition? = { nil }
  /// Interrupts the reads that block a thread.
  var cancel: @Sendable () -> Void = {}
  package var close: @Sendable () async -> Void = {}

  init(_ client: any PullClient, of keyspace: KeyspaceName) {
    self.client = client
    self.keyspace = keyspace
  }

  /// This reader with the latest moves of its tag, the newest first.
  package func noting(_ moves: [VersionLog.Move], to named: MachineReport.Content) -> VersionReader {
    var reader = self
    reader.tagState = TagState(naming: named, moves: moves)
    return reader
  }

  /// Runs `body` with the handshake for its sessions, and again if it has to wait for a push.
  package func read<Value>(_ body: (Handshake) async throws -> Value) async throws -> Value {
    try await withTaskCancellationHandler {
      guard let pushes else { return try await body(handshake) }
      return try await pushes.run(handshake, body)
    } onCancel: {
      cancel()
    }
  }
}

extension VersionReader {
  /// Reads a stored state as a pull reads a server's.
  package init(_ stored: any StoredKeyspace) {
    let client = StoredClient(stored)
    self.init(client, of: stored.name)
    content = MachineReport.Content(version: stored.version ?? 0, root: stored.position.root)
    cancel = { stored.cancelReads() }
    close = { client.close() }
  }
}
