import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// The versions that the rounds of one backup could get neither from the server nor from the repository.
final class UnreadableVersions: Sendable {
  fileprivate struct Attempt: Sendable {
    let failure: ClientFailure
    let time: ContinuousClock.Instant = .now
  }

  /// The version is `nil` for a keyspace without versions.
  fileprivate let attempts: Mutex<[KeyspaceName: [VersionNumber?: Attempt]]> = Mutex([:])
}

/// Reads one keyspace for a round of a backup. Where the server's copy is damaged, it uses the repository's.
struct BackupReader {
  /// Each attempt uploads what precedes the damage, so a continuous backup pauses between them.
  private static let retryPause: Duration = .seconds(60)

  let keyspace: KeyspaceName
  /// `nil` for a keyspace without versions.
  let newest: VersionNumber?
  let catalog: Catalog
  let unreadable: UnreadableVersions
  let meter: SyncMeter
  let observer: any TransferObserver

  /// Makes a sink equal to the server's content.
  /// - Parameter content: the keyspace as it is in `version`, or its deadlines.
  func pull(
    _ content: SnapshotManifest.Keyspace, at version: VersionNumber?, into sink: any SyncSink,
    _ pull: BackupSource.Pull
  ) async throws {
    var session = ReceiverOptions(keyspace: content.name, kind: content.kind)
    session.meter = meter
    try await pull(sink, session, version == newest ? nil : version)
  }

  /// Pulls the content. If the server cannot read it, an earlier backup with the same root supplies the rest.
  func read(
    _ content: SnapshotManifest.Keyspace, at version: VersionNumber?, into sink: any SyncSink,
    _ pull: BackupSource.Pull
  ) async throws {
    do {
      try await self.pull(content, at: version, into: sink, pull)
    } catch let failure as ClientFailure where failure.isStoredDamage {
      // Each backup costs a request. Only a version is likely to be in an old one, and one search for it is enough.
      let searchesAll = version != nil && lastAttempt(at: version) == nil
      let backups = catalog.head.versions.suffix(searchesAll ? .max : 1)
      guard try await StoredCopy.write(content, from: backups.reversed(), in: catalog, to: sink) else {
        throw failure
      }
      warn(ofBypassed: failure)
    }
  }

  func warn(ofBypassed failure: ClientFailure) {
    observer.warn(
      "the backup uses the repository's own copy of data that the server has lost: \(failure.detail)")
  }

  // MARK: Attempts

  /// Runs `body` to save a version, unless that has failed recently. It warns of the first failure.
  /// - Returns: the server's damage as a failure. Other errors are thrown.
  func attempt<Value>(at version: VersionNumber?, _ body: () async throws -> Value) async throws
    -> Result<Value, ClientFailure>
  {
    if let failure = recentFailure(at: version) { return .failure(failure) }
    do {
      let value = try await body()
      unreadable.attempts.withLock { $0[keyspace]?[version] = nil }
      return .success(value)
    } catch let failure as ClientFailure where failure.isStoredDamage {
      if lastAttempt(at: version) == nil { observer.warn(failure.detail) }
      unreadable.attempts.withLock { $0[keyspace, default: [:]][version] = .init(failure: failure) }
      return .failure(failure)
    }
  }

  /// Why a version has failed, if it is too early for another attempt.
  func recentFailure(at version: VersionNumber?) -> ClientFailure? {
    guard let attempt = lastAttempt(at: version), .now < attempt.time + Self.retryPause else { return nil }
    return attempt.failure
  }

  func forgetAttempts(exceptAt versions: [VersionNumber?]) {
    unreadable.attempts.withLock { attempts in
      attempts[keyspace] = attempts[keyspace]?.filter { versions.contains($0.key) }
    }
  }

  private func lastAttempt(at version: VersionNumber?) -> UnreadableVersions.Attempt? {
    unreadable.attempts.withLock { $0[keyspace]?[version] }
  }
}
