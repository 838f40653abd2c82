import StreamDiffCore
import StreamDiffWire

/// The tag that a continuous pull follows. Each round reads the version that the tag names when the round begins.
final class FollowedTag: Sendable {
  /// Ends a round without a result: the tag is missing, or has moved on from a version that could not be pulled.
  struct NothingToPull: Error {}

  let name: VersionTag
  private let keyspace: KeyspaceName
  private let client: StreamDiffClient
  private let warn: @Sendable (String) -> Void
  private let known = AsyncCondition(TagFollowing())
  /// The index of the last update from a server that cannot watch tags.
  private let polled = AsyncCondition<LogIndex?>(nil)
  /// The latest target that the watch itself has reported, and so one of the followed history.
  private let watched = AsyncCondition<TagTarget?>(nil)
  private let wasArchive = AsyncCondition<Bool?>(nil)
  private let hasWarned = AsyncCondition(false)

  init(
    _ name: VersionTag, of keyspace: KeyspaceName, on client: StreamDiffClient,
    warn: @escaping @Sendable (String) -> Void
  ) {
    self.name = name
    self.keyspace = keyspace
    self.client = client
    self.warn = warn
  }

  /// Takes each update of the watch.
  func needsRound(after update: WatchUpdate) async throws -> Bool {
    watched.withLock { $0 = update.tagged }
    if let target = update.tagged { return known.update { $0.observe(target, at: update.index) } }
    // Release 0.3.0 reports only that its log has grown.
    guard polled.withLock({ exchange(&$0, with: update.index) }) != update.index else { return false }
    let before: TagTarget? = known.withLock { $0.target }
    do { _ = try await resolve() } catch {
      // The next progress message tries again.
      polled.withLock { $0 = nil }
      return false
    }
    return known.withLock { $0.target } != before
  }

  /// Runs one round with a client that reads the tagged version.
  /// - Throws: `NothingToPull`, or the error of `round`.
  func pull(
    _ options: PullOptions, in history: FollowedHistory,
    _ round: (StreamDiffClient, PullOptions) async throws -> PullResult
  )
    async throws -> PullResult
  {
    guard let (version, kind) = try await resolve() else { throw NothingToPull() }
    let target: TagTarget = .version(version.number, root: version.root)
    var options = options
    // The server confirms the version's root, so a member with another history cannot send other content.
    if watched.withLock({ $0 }) == target { options.handshake.checkConnection = nil }
    options.waitForNewer = { [known] in
      try await known.waitUnlessCancelled { $0.target == target ? nil : () }
    }
    options.beforeSwitch = { [known, name] in
      guard known.withLock({ $0.hasWithdrawn(version.number) }) else { return }
      throw ClientFailure(.failed, "\(version.name) is not deployed, because tag \(name) no longer names it")
        .caused(by: .switchHeld)
    }
    do {
      let followed = VersionPin.Followed(kind: kind, history: history, wasArchive: wasArchive)
      return try await client.reader(of: version, in: keyspace, followed: followed).closing {
        try await round($0, options)
      }
    } catch {
      try Task.checkCancellation()
      // The version may have been forgotten, which the watch is about to report.
      if [.missing, .other].contains(ClientFailure(error).cause),
        let now = try? await client.versions(of: keyspace).log(),
        !now.versions.contains(where: { $0.number == version.number })
      {
        throw NothingToPull()
      }
      guard ClientFailure(error).reason != .historyLost, known.withLock({ $0.target }) != target else {
        throw error
      }
      warn(ClientFailure(error).detail)
      throw NothingToPull()
    }
  }

  /// - Returns: `nil` if the tag is missing.
  private func resolve() async throws -> (version: VersionLog.Version, kind: KeyspaceKind)? {
    let versions: KeyspaceVersions = client.versions(of: keyspace)
    var log: VersionLog
    do { log = try await versions.log(of: name.description) } catch {
      guard error.cause == .other || error.cause == .refusal else { throw error }
      // Only a complete answer has an index. A keyspace without versions has none, and has had no tags.
      do { log = try await versions.log() } catch {
        guard error.cause == .other || error.statusReason == .notVersioned else { throw error }
        warnOfAbsence(error.detail)
        return nil
      }
    }
    let version: VersionLog.Version? = log.versions.first { $0.tags.contains(name.description) }
    known.update { $0.observe(version.map { .version($0.number, root: $0.root) } ?? .missing, at: log.index) }
    if version == nil { warnOfAbsence("keyspace \(keyspace) has no tag \(name)") }
    if version != nil { hasWarned.withLock { $0 = false } }
    return version.map { ($0, log.kind) }
  }

  private func warnOfAbsence(_ reason: String) {
    guard !hasWarned.withLock({ exchange(&$0, with: true) }) else { return }
    warn("\(reason); waiting for tag \(name), and DEST stays as it is")
  }
}
