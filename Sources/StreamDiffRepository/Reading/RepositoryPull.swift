package import StreamDiffCore
package import StreamDiffSync

/// Pulls a keyspace from a repository, with the destinations and guards of a pull from a server.
package struct RepositoryPull: Sendable {
  package struct Result: Sendable {
    package let keyspace: KeyspaceName
    package let pulled: PullResult
    /// Requests to the storage, including those for the head and the manifest.
    package let requests: Int
    /// When the version was made, in Unix seconds; `nil` if nothing authenticates the manifest.
    package let time: UInt64?
  }

  /// A keyspace as one manifest lists it.
  struct Choice: Sendable {
    let catalog: Catalog
    let version: UInt64
    let keyspace: RepositoryManifest.Keyspace
    let deadlines: RepositoryManifest.Keyspace?
    let isPushed: Bool
    /// What the version lacks of this keyspace, and whether `stable` names other content.
    var warnings: [String] = []
  }

  private static let listedNames = 10
  /// Ends the search for a root soon if the storage has lost everything.
  private static let skippedManifests = 16

  package let repository: Repository
  /// `nil` takes the only keyspace, or else the one named `default`.
  package var keyspace: KeyspaceName?
  /// `nil` takes the latest version, or the latest one that has `root`.
  package var version: RepositoryHead.Selector?
  /// The root that the keyspace must have. Without a trusted key, nothing else is believed.
  package var root: Digest?
  /// The NAME of `deploy`, which must be the repository's only keyspace.
  private(set) var application: KeyspaceName?

  package init(_ repository: Repository) { self.repository = repository }

  package init(of target: ChannelReference, in repository: Repository) {
    self.repository = repository
    application = target.keyspace
    keyspace = target.keyspace
    version = .tag(target.channel)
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
    let source = RepositorySource(self)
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
    let manifest = try await catalog.manifest(at: version ?? .latest)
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
          + (names.isEmpty ? "" : ": choose one of \(list)\(more) with --keyspace"))
    }
    let name = "backup v\(manifest.version)"
    let mismatch = ChannelMismatch(of: listed.name, try? await catalog.historyTable(of: listed)?.history)?
      .warning(
        about: name,
        remedy:
          "for that version, use --backup in place of --repo; `streamdiff restore` brings the channels back")
    return Choice(
      catalog: catalog, version: manifest.version, keyspace: listed,
      deadlines: manifest[listed.name.deadlines], isPushed: manifest.origin == .push,
      warnings: manifest.gaps.warnings(about: name, in: listed.name) + [mismatch].compactMap(\.self))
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
          catalog: catalog, version: version.number, keyspace: listed,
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
