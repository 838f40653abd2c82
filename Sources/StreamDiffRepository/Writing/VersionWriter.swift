import Glibc
import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// Adds versions to a repository, one at a time. Between them it remembers the head, the latest manifest and the trees.
final class VersionWriter: Sendable {
  /// A head, and the manifest of its latest version.
  struct Latest: Sendable {
    let catalog: Catalog
    let manifest: RepositoryManifest?
  }

  /// How often a writer loses the head before it gives up.
  static let attempts = 8

  let repository: Repository
  let cache = ContentCache()
  private let upload: Upload
  private let known = Mutex<Latest?>(nil)

  private let checkPeriod: Duration
  private let lastCheck = Mutex<ContinuousClock.Instant?>(nil)
  private let warn: @Sendable (String) -> Void

  /// - Parameter checkPeriod: for how long the writer relies on objects that it has found in the storage.
  init(
    _ repository: Repository, checkPeriod: Duration = .seconds(3600),
    warn: @escaping @Sendable (String) -> Void
  ) {
    (self.repository, self.checkPeriod, self.warn) = (repository, checkPeriod, warn)
    upload = Upload(to: repository)
  }

  var isCheckDue: Bool { lastCheck.withLock { $0.map { $0 + checkPeriod <= .now } ?? true } }

  /// What the storage has lost of these keyspaces of the latest version; `nil` if nothing, or if no check is due.
  func lostObjects(in keyspaces: [RepositoryManifest.Keyspace], of latest: Latest) async throws
    -> LostObjects?
  {
    guard isCheckDue else { return nil }
    let lost = try await LostObjects.find(in: keyspaces, of: latest.catalog)
    if lost == nil { lastCheck.withLock { $0 = .now } }
    return lost
  }

  /// What this writer saw last; `nil` at first and after a failure.
  var remembered: Latest? { known.withLock { $0 } }

  /// Reads the head, and the latest manifest unless it is known.
  /// - Parameter substitute: returns a manifest to use in place of a damaged one.
  func read(
    substitute: (Catalog, RepositoryError) async throws -> RepositoryManifest? = { throw $1 }
  ) async throws -> Latest {
    let old = remembered
    let catalog: Catalog
    if let old {
      guard let changed = try await repository.read(ifChangedSince: old.catalog) else { return old }
      try changed.checkWritable()
      catalog = changed
    } else {
      catalog = try await repository.readForWriting()
    }
    if let old, old.catalog.head.versions.last == catalog.head.versions.last {
      return remember(Latest(catalog: catalog, manifest: old.manifest))
    }
    // A move of a tag will need the ledger.
    async let ledger = catalog.head.tags.isEmpty ? nil : catalog.fetchedLedger()
    let manifest: RepositoryManifest?
    do { manifest = try await catalog.latestManifest() } catch let denial as ObjectStoreError
      where denial.code == .unavailable
    {
      do { manifest = try await substitute(catalog, RepositoryError(.refused, denial.detail)) } catch {
        throw denial
      }
    } catch {
      guard let damage = RepositoryError(damageIn: error) else { throw error }
      manifest = try await substitute(catalog, damage)
    }
    _ = try await ledger
    return remember(Latest(catalog: catalog, manifest: manifest))
  }

  /// Whether the storage serves a head at all, valid or not.
  func canReachHead() async -> Bool {
    (try? await repository.store.get(ObjectName.head, range: 0..<1)) != nil
  }

  /// Lists a new version in the head. Its objects must be durable.
  func publish(
    _ keyspaces: [RepositoryManifest.Keyspace], after latest: Latest, origin: RepositoryManifest.Origin,
    message: String, tags: [RepositoryHead.Tag]? = nil, extending parent: UInt64? = nil,
    noting note: LedgerNote = LedgerNote()
  ) async throws -> RepositoryManifest {
    let now = UInt64(clamping: time(nil))
    if let last = latest.catalog.head.versions.last, VersionClock.isFuture(last.time, now: now) {
      warn(
        "v\(last.number) is dated \(readable(unixTime: last.time)), which is in this machine's future: "
          + "correct the clock that is wrong, because --at and the --keep options go by these times")
    }
    let (catalog, manifest) = try await latest.catalog.publish(
      keyspaces.sorted { $0.name < $1.name }, origin: origin, time: now, message: message, tags: tags,
      extending: parent, noting: note)
    remember(Latest(catalog: catalog, manifest: manifest))
    return manifest
  }

  /// Swaps the remembered head, which `catalog` must have, unless it has these tags.
  func replaceTags(_ tags: [RepositoryHead.Tag], in catalog: Catalog) async throws {
    guard tags != catalog.head.tags else { return }
    let manifest: RepositoryManifest? = remembered?.manifest
    let next: Catalog = try await catalog.replaceTags(tags)
    remember(Latest(catalog: next, manifest: manifest))
  }

  /// Lets `change` replace the remembered head by one with the same latest version, as a prune does.
  func maintain(_ change: (Catalog, _ unixTime: UInt64) async throws -> Catalog) async throws {
    guard let old = known.withLock({ $0.take() }) else { return }
    let catalog = try await change(old.catalog, UInt64(clamping: time(nil)))
    guard catalog.head.versions.last == old.catalog.head.versions.last else { return }
    remember(Latest(catalog: catalog, manifest: old.manifest))
  }

  /// Runs `body` again whenever another writer or a prune has changed the head under it, or another writer has the turn.
  func retryingLostSwaps<Value>(_ body: () async throws -> Value) async throws
    -> Value
  {
    do {
      let value = try await attempts(of: body)
      await upload.end()
      return value
    } catch {
      if (error as? ObjectStoreError)?.refusesUpload == true { await discardUpload() }
      await upload.end()
      throw error
    }
  }

  /// A prune must write the head before it deletes, which a full quota would refuse.
  private func discardUpload() async {
    guard let objects = try? await upload.discard(), !objects.isEmpty else { return }
    warn("the storage refused the upload, so the objects that it had already stored were deleted")
  }

  private func attempts<Value>(of body: () async throws -> Value) async throws -> Value {
    var backoff = Backoff(from: .milliseconds(50), to: .seconds(2))
    var random = SystemRandomNumberGenerator()
    var losses = 0
    while losses < Self.attempts {
      await upload.beginAttempt()
      do { return try await body() } catch {
        guard await isLostSwap(error) else { throw error }
        if !(error is Upload.TurnTaken) {
          losses += 1
          warn("another writer has changed \(repository.store.address) meanwhile; starting again")
        }
      }
      try await upload.waitForTurn { [warn, address = repository.store.address] in
        warn("waiting for another writer to finish its upload to \(address)")
      }
      try await Task.sleep(for: backoff.next(using: &random))
    }
    throw ClientFailure(
      .failed,
      "other writers changed \(repository.store.address) during each of \(Self.attempts) attempts: "
        + "let one of them write at a time")
  }

  private func isLostSwap(_ error: any Error) async -> Bool {
    let old = known.withLock { $0.take() }
    cache.keepParts(of: old?.manifest)
    if error is Upload.TurnTaken || (error as? RepositoryError)?.code == .conflict { return true }
    // After a swap, a prune deletes objects that an earlier head listed or that its writers had uploaded.
    guard ClientFailure(error).kind == .verification, let old, let now = try? await repository.read() else {
      return false
    }
    return now.head.generation > old.catalog.head.generation
  }

  @discardableResult
  private func remember(_ latest: Latest) -> Latest {
    var catalog = latest.catalog
    catalog.upload = upload
    let latest = Latest(catalog: catalog, manifest: latest.manifest)
    known.withLock { $0 = latest }
    cache.keepParts(of: latest.manifest)
    return latest
  }
}
