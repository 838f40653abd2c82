package import StreamDiffCore
package import StreamDiffPublish
import Synchronization

/// The channels of a NAME in its repository, for one release. A channel is a tag, which knows only its previous version.
/// The ledger knows what was withdrawn from it.
///
/// Machines read only the head, so one misses a withdrawal if two more moves follow before it looks. A move is refused
/// if the version has lost objects. Only a rollback goes on, because machines may still have the old tree. A rollback
/// has no patch.
package final class RepositoryChannels: ChannelStore {
  /// How often a move loses the head to other writers before it gives up.
  private static let swapAttempts: Int = 16

  package let keyspace: KeyspaceName
  private let goal: ReleaseMachine.Goal
  private let release: RepositoryRelease
  private let push: RepositoryPush
  private let writer: VersionWriter
  /// The head of the latest read, and the versions that the release may still ask about.
  private let known: Mutex<(head: RepositoryHead?, numbers: Set<UInt64>)> = Mutex((nil, []))
  /// The versions of the latest read, the newest first.
  private let described: Mutex<[VersionLog.Version]> = Mutex([])
  /// That of the latest read.
  private let ledger: Mutex<ReleaseLedger> = Mutex(ReleaseLedger())

  private var repository: Repository { release.repository }

  /// Makes no request. Call `close` at the end.
  package init(for goal: ReleaseMachine.Goal, _ release: RepositoryRelease) throws(RepositoryError) {
    _ = try RepositoryHead.Tagging(release.target.channel, moves: true)
    self.goal = goal
    self.release = release
    keyspace = release.target.keyspace
    push = RepositoryPush(for: release)
    writer = VersionWriter(release.repository, warn: release.warn)
  }

  package func close() async { await push.close() }

  package var pushClient: any PushClient { push }

  package func secretSearch() -> SecretSearch? { SecretSearch(for: repository.secrets) }

  // MARK: Reading

  package func positions(of channels: [VersionTag], mayBeNew: Bool) async throws -> [ChannelPosition] {
    // The release decides as of the moment before the push's write, and nothing may fail after that write.
    if let move = release.move {
      return channels.map { position(of: $0, among: knownVersions(after: move), under: move.formerTags) }
    }
    guard let catalog = try await release.read(mayBeNew: mayBeNew) else {
      return channels.map { ChannelPosition(of: $0, in: nil) }
    }
    async let fetching = catalog.fetchedLedger()
    var versions = try await catalog.versions(numbers(for: channels, in: catalog.head), of: keyspace)
    let fetched = try await fetching
    if let damage = fetched.damage, !goal.isRollback { throw damage }
    ledger.withLock { $0 = fetched.current.releases }
    // Publishing the same content again is the way to replace lost objects.
    let current = catalog.head.tag(named: release.target.channel)?.version
    if goal.pushes, let index = versions.firstIndex(where: { $0.number == current && !$0.isUnusable }) {
      versions[index].isUnusable = try await loss(in: versions[index].number, of: catalog) != nil
    }
    described.withLock { [versions] in $0 = versions }
    return channels.map { position(of: $0, among: versions, under: catalog.head.tags) }
  }

  private func knownVersions(after move: ChannelMove) -> [VersionLog.Version] {
    [move.version] + described.withLock { $0 }
  }

  /// The versions that a decision can depend on. A repository may have thousands of others.
  private func numbers(for channels: [VersionTag], in head: RepositoryHead) -> Set<UInt64> {
    var wanted: [UInt64?] = channels.compactMap(head.tag(named:)).flatMap { [$0.version, $0.previous] }
    wanted.append(head.versions.last?.number)
    switch goal {
    case .rollback(.number(let number)?, _): wanted.append(number.rawValue)
    case .rollback(.tag(let tag)?, _): wanted.append(head.tag(named: tag)?.version)
    case .publish:
      wanted.append(release.pushedVersion)
      if head.tag(named: release.target.channel) == nil { wanted.append(head.tag(named: .stable)?.version) }
    case .rollback, .promote: break
    }
    return known.withLock { known in
      known.head = head
      known.numbers.formUnion(wanted.compactMap(\.self))
      return known.numbers
    }
  }

  private func position(
    of channel: VersionTag, among versions: [VersionLog.Version], under tags: [RepositoryHead.Tag]
  )
    -> ChannelPosition
  {
    var log = VersionLog()
    log.ledger = ledger.withLock { $0 }
    log.wasStableRemoved = log.ledger.wasStableRemoved
    for var version in versions {
      version.tags = tags.filter { $0.version == version.number }.map(\.name.description)
      log.versions.append(version)
    }
    if let tag = tags.first(where: { $0.name == channel }), tag.previous != nil {
      log.moves = [VersionLog.Move(from: tag.previous, to: tag.version)]
    }
    return ChannelPosition(of: channel, in: log)
  }

  /// - Returns: what the storage has lost of a version's content; `nil` if nothing.
  private func loss(in number: UInt64, of catalog: Catalog) async throws -> String? {
    let listed = try catalog.soleKeyspace(keyspace, in: try await catalog.manifest(ofListed: number))
    let lost = try await LostObjects.find(in: [listed], of: catalog)
    return lost.flatMap { $0.keyspaces.isEmpty ? nil : $0.symptom }
  }

  package func comparison(from old: VersionLog.Version, to new: VersionLog.Version) async throws
    -> VersionComparison
  {
    let catalog = try await repository.read()
    let listed = try catalog.soleKeyspace(keyspace, in: try await catalog.manifest(ofListed: new.number))
    return try await push.pinned(to: old).comparison(
      with: catalog.content(of: listed), named: new.name, of: keyspace, kind: listed.kind)
  }

  package func amend(by amendment: ReleaseLedger) async throws {
    // The push has stored its patterns, and nothing may fail after it has moved the channel.
    guard release.move == nil, !amendment.isEmpty else { return }
    _ = try await writer.retryingLostSwaps {
      try await repository.readForWriting().amendLedger { $0.releases.merge(amendment) }
    }
  }

  // MARK: Moving

  package func perform(_ move: ReleaseMachine.Move, message: String) async throws -> (
    position: ChannelPosition, damage: String?
  ) {
    if let made = release.move {
      precondition(move.version == made.version.number, "the push has moved the channel to another version")
      return (position(of: move.channel, among: knownVersions(after: made), under: made.head.tags), nil)
    }
    guard goal.isRollback else {
      return try await writer.retryingLostSwaps {
        try await swap(for: move, in: writer.read { _, _ in nil }.catalog)
      }
    }
    // A rollback does not wait for the turn of another writer, whose upload may take hours.
    for _ in 1..<Self.swapAttempts {
      do { return try await swap(for: move, in: repository.readForWriting()) } catch let error
        as RepositoryError
        where error.code == .conflict
      {
        continue
      }
    }
    return try await swap(for: move, in: repository.readForWriting())
  }

  private func swap(for move: ReleaseMachine.Move, in catalog: Catalog) async throws -> (
    position: ChannelPosition, damage: String?
  ) {
    let (read, numbers) = known.withLock { $0 }
    let isListed = catalog.head.versions.contains { $0.number == move.version }
    guard isListed, catalog.head.tag(named: move.channel) == read?.tag(named: move.channel) else {
      throw ClientFailure(
        .refused, "another writer has changed \(move.channel) meanwhile: try again", reason: .conflict)
    }
    let damage = try await loss(in: move.version, of: catalog)
    if let damage, !goal.isRollback {
      throw ClientFailure(
        .verification,
        "\(move.channel) has not moved, because v\(move.version) cannot be read: \(damage). "
          + "Publish its content again with --delete-anyway")
    }
    // Nothing may fail after the swap, so the versions are read before it.
    let versions = try await catalog.versions(numbers, of: keyspace)
    let request = try RepositoryHead.Tagging(move.channel, moves: true, if: move.condition)
    let head = try await catalog.replaceTags(catalog.head.tags(after: request, naming: move.version)).head
    return (position(of: move.channel, among: versions, under: head.tags), damage)
  }
}
