import StreamDiffCore
import StreamDiffFiles

/// A new head for a repository that has lost its own, made from the manifests that the user's keys authenticate. It takes
/// nothing from a damaged head.
///
/// It has no tags, because the ledger may be older than the lost head, and machines would then return to a withdrawn version.
/// The ledger protects the versions from prunes instead.
package struct HeadRebuild: Sendable {
  private struct Found: Sendable {
    let object: ObjectReference
    let envelope: Envelope
    let manifest: RepositoryManifest

    var version: RepositoryHead.Version {
      .init(number: manifest.version, time: manifest.time, manifest: object)
    }
  }

  /// Prunes raise the generation without leaving an object, and readers refuse a head below one that they have seen.
  private static let generationMargin: UInt64 = 1 << 20

  package let head: RepositoryHead
  /// What looked like a version but is not listed, and why.
  package let omissions: [String]
  /// As of the new head.
  package let ledger: HeadLedger
  private let catalog: Catalog
  private let repository: Repository
  private let condition: PutCondition

  /// Only reads.
  /// - Parameter now: seconds since 1970. It is the least generation, so that a second rebuild follows the first.
  package init(of repository: Repository, isSingleWriter: Bool, now: UInt64) async throws {
    self.repository = repository
    let condition = try await Self.conditionForReplacingHead(of: repository)
    self.condition = isSingleWriter ? .none : condition
    var (found, omissions) = try await Self.manifests(in: repository)
    let id = try Self.identity(of: found, in: repository, omissions: omissions)
    let recalled = try await CodecThreads.pool.run { try repository.memory.recall() }
    let earlier = try await CodecThreads.pool.run {
      try repository.memory.heads(binding: id, among: recalled)
    }
    let generations = found.map(\.object.generation) + earlier.map(\.seen.generation)
    let generation = max(now, (generations.max() ?? 0) + Self.generationMargin)
    var nextVersion = (found.map(\.manifest.version).max() ?? 0) + 1
    // Readers will accept the new head, so storage that withholds the newest manifests must not get it signed silently.
    if let seen = earlier.map(\.seen.nextVersion).max(), seen > nextVersion {
      omissions.append(
        "v\(seen - 1): this machine has seen it, but no manifest after v\(nextVersion - 1) is left")
      nextVersion = seen
    }
    found = Self.published(among: found, omissions: &omissions)
    func head(_ versions: [RepositoryHead.Version]) -> RepositoryHead {
      RepositoryHead(
        rebuilding: id, generation: generation, versions: versions, nextVersion: nextVersion,
        isSingleWriter: isSingleWriter, token: .random(in: 0 ... .max))
    }

    let draft = head(found.map(\.version))
    // Never sign what this machine, or any reader, would refuse.
    _ = try RepositoryHead(decoding: draft.encoded, id: id)
    let seen = SeenHead(draft, stored: [])
    try await CodecThreads.pool.run { try repository.memory.check(draft, seen, against: recalled) }
    let catalog = Catalog(repository, draft, signer: repository.keys.signer, seen: seen, tag: nil)
    let check = try await RepositoryCheck.run(on: catalog, isQuick: true)
    // The next prune would delete a version that is left out.
    if let denial = check.unavailable.first(where: { !$0.isInPatch })?.denial { throw denial }
    let damages = check.damages.filter { !$0.isInPatch && !$0.isInTaggedVersions }
    var complete: [RepositoryHead.Version] = []
    for version in draft.versions {
      if let damage = damages.first(where: { $0.versions.contains(version.number) }) {
        omissions.append("v\(version.number): \(damage.detail)")
      } else {
        complete.append(version)
      }
    }
    guard !complete.isEmpty else {
      throw RepositoryError(
        .damaged,
        "no version of \(repository.store.address) is complete: \(omissions[0]). "
          + "Put the lost objects back from a copy and rebuild again, or start a new repository at another address"
      )
    }
    let rebuilt = head(complete)
    (self.head, self.omissions) = (rebuilt, omissions)
    self.catalog = Catalog(repository, rebuilt, signer: catalog.signer, seen: seen, tag: nil)
    let fetched = try await self.catalog.fetchLedger(opening: repository.keys)
    if let damage = fetched.damage {
      repository.warn("warning: the rebuild replaces the ledger too, because \(damage.symptom)")
    }
    var ledger = fetched.stored?.ledger(for: rebuilt) ?? HeadLedger()
    ledger.loseTags(to: rebuilt)
    self.ledger = ledger
  }

  package func write() async throws {
    try await repository.checkConditions(isSingleWriter: head.isSingleWriter)
    let stored = Envelope.seal(head.encoded, as: .head, id: head.id, keys: repository.keys)
    try await catalog.put(StoredLedger(ledger, at: head), if: .none)
    try await repository.store.waitForLaterHeadDate()
    try await repository.store.put(ObjectName.head, stored, if: condition)
    _ = try await repository.read()
  }

  /// Refuses a head that is intact, and one that passes its checksum but not the user's keys: the keys may be wrong.
  private static func conditionForReplacingHead(of repository: Repository) async throws -> PutCondition {
    let stored: StoredObject
    do {
      stored = try await repository.store.get(ObjectName.head, limit: RepositoryLimits.headBytes)
    } catch let error
      as ObjectStoreError where error.code == .missing
    {
      return .absent
    } catch let error as ObjectStoreError where error.code == .tooLarge {
      throw RepositoryError(.damaged, "\(error). To replace this head, move it out of the repository first")
    }
    do {
      let envelope = try Envelope(opening: stored.bytes, as: .head, keys: repository.keys)
      _ = try RepositoryHead(decoding: envelope.body, id: envelope.id)
    } catch var error {
      if error.code == .damaged { return stored.tag.map { .matching($0) } ?? .none }
      if error.code == .untrusted {
        error.detail += ". To replace this head, move it out of the repository first"
      }
      throw error
    }
    throw RepositoryError(
      .refused,
      "the head of \(repository.store.address) is intact; to replace it, move it out of the repository first")
  }

  /// Names do not tell manifests from other objects, so this reads the first bytes of each.
  private static func manifests(in repository: Repository) async throws -> ([Found], omissions: [String]) {
    let magic = Envelope.magic(of: .manifest)
    let listed = try await repository.store.listAll(prefix: ObjectReference.prefix)
    let results = try await CodecThreads.map(listed) { entry -> Result<Found, RepositoryError>? in
      guard let generation = ObjectReference.generation(ofName: entry.name),
        generation < RepositoryLimits.number / 2,
        entry.size >= magic.count, try await repository.store.get(entry.name, range: 0..<magic.count) == magic
      else { return nil }
      let stored = try await repository.store.get(entry.name, limit: RepositoryLimits.objectBytes).bytes
      let object = ObjectReference(naming: stored, generation: generation)
      do throws(RepositoryError) {
        guard object.name == entry.name else {
          throw RepositoryError(.damaged, "a manifest fails its SHA-256")
        }
        let envelope = try Envelope(opening: stored, as: .manifest, keys: repository.keys)
        let manifest = try RepositoryManifest(decoding: envelope.body)
        return .success(Found(object: object, envelope: envelope, manifest: manifest))
      } catch {
        guard RepositoryError(damageIn: error) != nil else { throw error }
        return .failure(RepositoryError(error.code, "\(entry.name): \(error.detail)"))
      }
    }
    var (found, omissions) = ([Found](), [String]())
    for result in results.compactMap(\.self) {
      switch result {
      case .success(let manifest): found.append(manifest)
      case .failure(let error): omissions.append(error.detail)
      }
    }
    return (found, omissions)
  }

  private static func identity(of found: [Found], in repository: Repository, omissions: [String])
    throws(RepositoryError) -> RepositoryID
  {
    let address = repository.store.address
    guard let id = found.first?.envelope.id else {
      guard let first = omissions.first else {
        throw RepositoryError(.notFound, "\(address) has no manifests")
      }
      throw RepositoryError(.untrusted, "\(address) has no usable manifest: \(first)")
    }
    let own = repository.keys.signing?.verifyingKey
    if let signer = found.compactMap(\.envelope.signer).first(where: { $0 != own }) {
      throw RepositoryError(
        .refused, "\(address) is signed by \(signer): give its private key with --sign-key")
    }
    guard found.allSatisfy({ $0.envelope.id == id }) else {
      throw RepositoryError(
        .refused, "\(address) has manifests of several repositories: move the foreign objects away")
    }
    return id
  }

  /// A writer whose swap failed leaves a manifest with the number of a published one. The published one was written for the
  /// latest head, and of several for the same head it is the one that the next version builds on.
  /// - Returns: one manifest for each number, in ascending order.
  private static func published(among found: [Found], omissions: inout [String]) -> [Found] {
    var chosen: [Found] = []
    for (number, rivals) in Dictionary(grouping: found, by: \.manifest.version).sorted(by: { $0.key > $1.key }
    ) {
      let inherited = Set(chosen.last?.manifest.references ?? [])
      func rank(_ rival: Found) -> (UInt64, Int, UInt64, String) {
        (
          rival.object.generation, rival.manifest.references.count(where: inherited.contains),
          rival.manifest.time, rival.object.name
        )
      }
      guard let best = rivals.max(by: { rank($0) < rank($1) }) else { continue }
      for rival in rivals
      where rival.object != best.object && rival.object.generation == best.object.generation {
        omissions.append("\(rival.object.name): another attempt to write v\(number)")
      }
      chosen.append(best)
    }
    return chosen.reversed()
  }
}
