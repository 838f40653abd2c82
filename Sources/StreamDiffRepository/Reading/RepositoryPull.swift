package import StreamDiffCore
package import StreamDiffFiles

/// Pulls a keyspace from a repository, with the destinations and guards of a pull from a server.
///
/// It does without a damaged or unavailable patch. After any other damage, each file has either its old or its new
/// content. It needs to write only to DEST: if `TMPDIR` is read-only or too small, it uses unnamed files on DEST's file
/// system.
///
/// To bring one keyspace of a backup into a running group with its deadlines, restore the backup into a data directory,
/// serve that, and push its export.
package struct RepositoryPull: Sendable {
  package struct Result: Sendable {
    package let keyspace: KeyspaceName
    package let pulled: PullResult
    /// Requests to the storage, including those for the head and the manifest.
    package let requests: Int
    /// When the version was made, in Unix seconds; `nil` if nothing authenticates the manifest.
    package let time: UInt64?
  }

  /// A version that a keyspace had on its server.
  struct BackedUpVersion: Sendable {
    let record: VersionRecord
    let backup: BackupChannels
  }

  /// A keyspace as one manifest lists it.
  struct Choice: Sendable {
    let catalog: Catalog
    let manifest: RepositoryManifest
    let version: UInt64
    let keyspace: RepositoryManifest.Keyspace
    let deadlines: RepositoryManifest.Keyspace?
    let isPushed: Bool
    /// What the version lacks of this keyspace.
    var warnings: [String] = []
    /// Set if the backup has the keyspace's channel `stable`, and the pull reads that.
    var stable: BackedUpVersion?

    var position: KeyspacePosition { stable?.record.position ?? keyspace.position }
    var hasUnfinishedPush: Bool { stable?.record.hasUnfinishedPush ?? keyspace.hasUnfinishedPush }
  }

  private static let listedNames = 10
  /// Ends the search for a root soon if the storage has lost everything.
  private static let skippedManifests = 16

  package let repository: Repository
  /// `nil` takes the only keyspace, or else the one named `default`.
  package var keyspace: KeyspaceName?
  /// `nil` takes the `DefaultVersion`, or the latest one that has `root`.
  package var version: RepositoryHead.Selector?
  /// Whether to take the newest version that a backup has of the keyspace, instead of its `DefaultVersion`.
  package var takesNewestInBackup: Bool = false
  /// Whether a backup must have `stable`. A follower that has seen the channel does not rely on the record of its removal.
  var needsStableInBackup: Bool = false
  /// The root that the keyspace must have. Without a trusted key, nothing else is believed.
  package var root: Digest?
  /// The NAME of `deploy`, which must be the repository's only keyspace.
  private(set) var application: KeyspaceName?

  package init(_ repository: Repository) { self.repository = repository }

  package init(of name: KeyspaceName, at version: RepositoryHead.Selector?, in repository: Repository) {
    self.repository = repository
    application = name
    keyspace = name
    self.version = version
  }

  var namesNoVersion: Bool { version == nil && root == nil }

  /// This pull, with the tag `stable` as its version.
  var atStable: RepositoryPull {
    var pull = self
    pull.version = .tag(.stable)
    return pull
  }

  func readHead() async throws -> Catalog {
    guard let application else { return try await repository.read() }
    guard let catalog = try await repository.readIfPresent() else {
      throw repository.absence(of: application)
    }
    return catalog
  }

  package func run(
    to destination: TransferLocation, options: PullOptions, observer: any TransferObserver
  ) async throws -> Result {
    let source = RepositorySource(self, isAtomic: options.layout != nil)
    return source.complete(
      try await PullDriver(source, to: destination, options, observer).pull(), warn: observer.warn)
  }

  func open(_ choice: Choice, reusing earlier: RepositoryContent?, since start: StorageCounts)
    -> RepositoryKeyspace
  {
    RepositoryKeyspace(
      choice,
      believesManifest: root == nil || repository.keys.trusted != nil, reusing: earlier,
      bytesBefore: UInt64(start.bytesRead))
  }

  /// The version to read, unless `stable` was removed.
  func selector(in head: RepositoryHead) -> RepositoryHead.Selector {
    version ?? (head.tag(named: .stable) == nil ? .latest : .tag(.stable))
  }

  func choose(in catalog: Catalog) async throws -> Choice {
    if let root { return try await find(root, in: catalog) }
    if let application, case .tag(let channel)? = version, catalog.head.tag(named: channel) == nil {
      if let newest = try await catalog.latestManifest() {
        _ = try catalog.soleKeyspace(application, in: newest)
      }
      throw RepositoryError(
        .notFound,
        "\(application) has no channel \(channel): `streamdiff status \(application)` with these flags lists them"
      )
    }
    async let check = version == nil ? catalog.defaultSelector() : nil
    let manifest = try await catalog.manifest(at: selector(in: catalog.head))
    _ = try await check
    if let application { _ = try catalog.soleKeyspace(application, in: manifest) }
    let only = manifest.listedKeyspaces.count == 1 ? manifest.listedKeyspaces[0].name : nil
    guard let listed = manifest[keyspace ?? only ?? .default] else {
      let names = manifest.listedKeyspaces.map(\.name.description)
      let list = names.prefix(Self.listedNames).joined(separator: ", ")
      let more = names.count > Self.listedNames ? " and \(names.count - Self.listedNames) more" : ""
      if let keyspace, manifest.gaps[keyspace].contains(.keyspace) {
        let warnings = manifest.gaps.warnings(
          about: "v\(manifest.version) of \(repository.store.address)", in: keyspace)
        throw RepositoryError(.notFound, warnings[0])
      }
      let problem = keyspace.map { "no keyspace \($0)" } ?? "\(names.count) keyspaces"
      throw RepositoryError(
        .notFound,
        "v\(manifest.version) of \(repository.store.address) has \(problem)"
          + (names.isEmpty ? "" : ": choose one of \(list)\(more) as NAME"))
    }
    let name = "backup v\(manifest.version)"
    var choice = Choice(
      catalog: catalog, manifest: manifest, version: manifest.version, keyspace: listed,
      deadlines: manifest[listed.name.deadlines], isPushed: manifest.origin == .push,
      warnings: manifest.gaps.warnings(about: name, in: listed.name))
    if !takesNewestInBackup { choice.stable = try await stable(of: listed, in: manifest, catalog) }
    return choice
  }

  /// - Returns: `nil` unless the version is a backup, and the keyspace had the channel `stable` on its server.
  private func stable(
    of listed: RepositoryManifest.Keyspace, in manifest: RepositoryManifest, _ catalog: Catalog
  ) async throws -> BackedUpVersion? {
    let name = "backup v\(manifest.version) of \(repository.store.address)"
    let newest = "v\(manifest.version):\(VersionChoice.newestName)"
    let removal = StableRemoved(source: "keyspace \(listed.name) in \(name)", newest: newest)
    let table: HistoryTable?
    do { table = try await catalog.historyTable(of: listed) } catch {
      guard let damage = RepositoryError(damageIn: error) else { throw error }
      throw RepositoryError(
        .damaged,
        "the channels of \(listed.name) in \(name) cannot be read, because \(damage.symptom); --at \(newest) reads "
          + "its newest version, which may have been withdrawn")
    }
    if let table, let record = table.history.versions.version(.tag(.stable)) {
      let source = RepositoryRestoreSource(catalog, manifest, tables: [listed.name: table])
      return BackedUpVersion(
        record: record, backup: try BackupChannels(of: listed.name, in: source, named: name))
    }
    guard !needsStableInBackup else { throw removal }
    guard table != nil else { return nil }
    let ledger = try await catalog.unauthenticatedLedger().releases(
      of: listed.name, inBackup: manifest.version)
    guard !ledger.wasStableRemoved else { throw removal }
    return nil
  }

  /// Searches the manifests, from the latest one back. An unreadable one matters only if no other has the root.
  private func find(_ root: Digest, in catalog: Catalog) async throws -> Choice {
    let searched = try version.map { [try catalog.head.version($0)] } ?? catalog.head.versions
    var damages: [any Error] = []
    for version in searched.reversed() {
      let manifest: RepositoryManifest
      do { manifest = try await catalog.manifest(of: version) } catch {
        guard RepositoryError(damageIn: error) != nil || ObjectStoreError(unavailabilityIn: error) != nil
        else {
          throw error
        }
        damages.append(error)
        if damages.count < Self.skippedManifests { continue } else { break }
      }
      let listed = manifest.keyspaces.first { $0.position.root == root && $0.name == keyspace ?? $0.name }
      if let listed {
        return Choice(
          catalog: catalog, manifest: manifest, version: version.number, keyspace: listed,
          deadlines: manifest[listed.name.deadlines], isPushed: manifest.origin == .push)
      }
    }
    if let damage = damages.first { throw damage }
    let place = version == nil ? "any version" : "v\(searched[0].number)"
    throw ClientFailure(
      .verification,
      "\(keyspace.map { "keyspace \($0) does not have" } ?? "no keyspace has") the root \(root) in \(place) of "
        + "\(repository.store.address): `repo log` lists the roots")
  }
}
