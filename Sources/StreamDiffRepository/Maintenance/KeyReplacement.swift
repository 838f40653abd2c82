package import StreamDiffCore
package import StreamDiffFiles

/// Signs a repository with another key. It needs only the public half of the present one, which may be lost.
///
/// It stores a copy of each manifest with the new signature, and swaps the head last. Until then the repository is unchanged,
/// so the command is safe to interrupt. The ledger follows the head, and records the former keys.
/// All other objects are tied to the manifests by their hashes, and stay as they are.
///
/// A reader accepts the first head of a later key with any generation and ancestors, because a thief may have signed
/// the heads that it has seen. The encryption key cannot be replaced, and no kind of key can be added or removed. That
/// takes a new repository.
package struct KeyReplacement: Sendable {
  /// What a tag names, for the user to compare with what was released.
  package struct Channel: Sendable {
    package let name: String
    package let version: RepositoryHead.Version
    package let roots: [(keyspace: KeyspaceName, root: Digest)]
  }

  /// The present head, without the forgotten versions.
  package let catalog: Catalog
  package let key: VerifyingKey
  package let channels: [Channel]
  /// One for each channel that loses both its version and its previous one.
  package let warnings: [String]

  /// Whether the repository has the new key already.
  package var isDone: Bool { catalog.signer == key }

  /// Only reads. It checks every object, because the new signature vouches for all of them.
  package init(of repository: Repository, forgetting forgotten: Set<UInt64>, meter: ScanMeter) async throws {
    guard let key = repository.keys.signing?.verifyingKey else {
      preconditionFailure("a key is replaced by a private one")
    }
    let present = try await repository.read()
    try Self.check(key, forgetting: forgotten, in: present)
    try await Self.checkIsNew(key, in: present)
    let (head, warnings) = present.head.keepingChannels(forgetting: forgotten)
    self.warnings = warnings
    let catalog = Catalog(repository, head, signer: present.signer, seen: present.seen, tag: present.tag)
    if present.signer != key { try await Self.verify(catalog, meter: meter) }
    self.catalog = catalog
    self.key = key
    channels = try await Self.channels(of: catalog)
  }

  /// - Throws: `.conflict` if another writer has changed the head, because the user has not seen that change.
  /// - Returns: whether anything has changed.
  @discardableResult
  package func write() async throws -> Bool {
    let signed = isDone ? catalog : try await replaceHead()
    // Machines refuse every key that --trust lists before the new one.
    let replaced = catalog.repository.keys.signers.prefix { $0 != key }
    let hasAmended = try await signed.amendLedger { ledger in
      let known = ledger.formerKeys.filter { !replaced.contains($0) }
      if known.count + replaced.count > ledger.formerKeys.count {
        ledger.formerKeys = (known + replaced).suffix(RepositoryLimits.formerKeys)
      }
    }
    return !isDone || hasAmended
  }

  private func replaceHead() async throws -> Catalog {
    var lost: Set<UInt64> = []
    var manifests: [UInt64: ObjectReference] = [:]
    let listed = try await CodecThreads.map(catalog.head.versions) { try await sign($0) }
    for (version, object) in zip(catalog.head.versions, listed) { manifests[version.number] = object }
    for retired in catalog.head.retired {
      do { manifests[retired.version.number] = try await sign(retired.version) } catch {
        guard RepositoryError(damageIn: error) != nil else { throw error }
        lost.insert(retired.version.number)
      }
    }
    let head = catalog.head.forgetting(lost)
    let signed = Catalog(catalog.repository, head, signer: key, seen: catalog.seen, tag: catalog.tag)
    let replaced = try await signed.replaceManifests(manifests)
    // The forgotten versions have changed the tags that the remembered ledger has.
    _ = try await replaced.fetchedLedger(isFresh: true)
    return replaced
  }

  private func sign(_ version: RepositoryHead.Version) async throws -> ObjectReference {
    try await catalog.store(catalog.manifest(of: version))
  }

  private static func check(_ key: VerifyingKey, forgetting forgotten: Set<UInt64>, in catalog: Catalog)
    throws(RepositoryError)
  {
    let (head, keys) = (catalog.head, catalog.repository.keys)
    guard catalog.signer == key || keys.replaces(catalog.signer, by: key) else {
      throw RepositoryError(
        .refused,
        "--trust lists \(key) before the present key, and machines never go back to an earlier one: use a new key"
      )
    }
    if let unknown = forgotten.first(where: { !(1..<head.nextVersion).contains($0) }) {
      _ = try head.version(.number(unknown))
    }
    guard catalog.signer != key || head.forgetting(forgotten) == head else {
      throw RepositoryError(
        .refused,
        "the repository has the new key already: publish a good version to each channel, and remove others with "
          + "`streamdiff repo prune --forget`")
    }
  }

  private static func checkIsNew(_ key: VerifyingKey, in catalog: Catalog) async throws {
    let formerKeys = try await catalog.ledger().formerKeys
    // The ledger keeps its signature if a replacement is interrupted, or made by release 0.9.0.
    let signer = try await catalog.fetchedLedger().signer
    guard catalog.signer != key, formerKeys.contains(key) || signer == key else { return }
    throw RepositoryError(
      .refused,
      "--sign-key has signed \(catalog.repository.store.address) before, and machines never go back to an earlier key: "
        + "use a new key")
  }

  private static func verify(_ catalog: Catalog, meter: ScanMeter) async throws {
    let result = try await RepositoryCheck.run(on: catalog, isQuick: false, meter: meter)
    if let denial = result.unavailable.first(where: { !$0.isInPatch })?.denial { throw denial }
    guard let damage = result.damages.first(where: { !$0.isInPatch }) else { return }
    let flags = result.damagedVersions.map { "--forget v\($0)" }.joined(separator: " ")
    throw RepositoryError(
      .damaged,
      "nothing was signed, because \(damage.detail). Put the object back, or give its versions up with \(flags)"
    )
  }

  /// A repository without tags is read at its latest version.
  private static func channels(of catalog: Catalog) async throws -> [Channel] {
    let head = catalog.head
    var named = try head.tags.map { ($0.name.description, try head.version(.number($0.version))) }
    if named.isEmpty, let latest = head.versions.last { named = [("latest", latest)] }
    var channels: [Channel] = []
    for (name, version) in named {
      let keyspaces = try await catalog.manifest(of: version).listedKeyspaces
      channels.append(
        Channel(name: name, version: version, roots: keyspaces.map { ($0.name, $0.position.root) }))
    }
    return channels
  }
}
