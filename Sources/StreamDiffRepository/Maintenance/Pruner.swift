import StreamDiffCore

package struct PruneResult: Sendable {
  /// The repository after the prune, or unchanged after a dry run.
  package var catalog: Catalog
  package var changedHead = false
  package var kept: [(version: RepositoryHead.Version, reasons: [RetentionPolicy.Reason])] = []
  package var removed: [RepositoryHead.Version] = []
  /// Versions, removed now or earlier, whose objects stay until their grace period ends.
  package var retired: [RepositoryHead.Retired] = []
  package var deletedObjects = 0
  package var deletedBytes = 0
  /// Files that no writer of a repository would have created. They stay.
  package var foreignObjects = 0
}

/// Removes versions from a repository, and deletes the objects that no version needs.
///
/// It takes no lock. A writer refers only to the objects of the head that it read, and to new ones named after that head's
/// generation, and its swap fails once the head has changed. So if a head does not reach an object of an earlier generation,
/// no later head does either.
package actor Pruner {
  /// How often a prune starts again because a writer has replaced the head.
  private static let attempts = 8

  private let policy: RetentionPolicy
  private var inventory = Inventory()

  /// An instance remembers manifests and tables, so a later prune of the same repository reads only new ones.
  package init(_ policy: RetentionPolicy) { self.policy = policy }

  /// - Parameters:
  ///   - now: seconds since 1970. It decides only when a grace period ends, and bounds `RetentionPolicy.within`.
  ///   - onlyIfDue: whether to skip the listing and all deletions unless a version is removed or its grace period ends.
  package func prune(_ catalog: Catalog, now: UInt64, isDryRun: Bool = false, onlyIfDue: Bool = false)
    async throws -> PruneResult
  {
    if !isDryRun { try catalog.checkWritable() }
    try checkForgottenVersions(in: catalog.head)
    var catalog = catalog
    for _ in 1..<Self.attempts {
      do {
        return try await attempt(catalog, now: now, isDryRun: isDryRun, onlyIfDue: onlyIfDue)
      } catch let error as RepositoryError where [.conflict, .damaged].contains(error.code) {
        // An object may also be missing because another prune came first.
        let current = try await catalog.repository.read()
        guard current.head != catalog.head else { throw error }
        catalog = current
      }
    }
    return try await attempt(catalog, now: now, isDryRun: isDryRun, onlyIfDue: onlyIfDue)
  }

  private func checkForgottenVersions(in head: RepositoryHead) throws(RepositoryError) {
    for number in policy.forgottenVersions.sorted() {
      guard number != head.versions.last?.number else {
        throw RepositoryError(.refused, "version \(number) is the newest, which is never removed")
      }
      // A version that is gone is accepted, so that an interrupted prune can be repeated.
      if !(1..<head.nextVersion).contains(number) { _ = try head.version(.number(number)) }
    }
  }

  private func attempt(_ catalog: Catalog, now: UInt64, isDryRun: Bool, onlyIfDue: Bool) async throws
    -> PruneResult
  {
    let head = catalog.head
    var result = try await decide(catalog, now: now)
    let versions = result.kept.map(\.version)
    let changesHead = versions != head.versions || result.retired != head.retired
    if onlyIfDue, !changesHead { return result }

    var inventory = inventory
    let needed = try await inventory.objects(of: versions + result.retired.map(\.version), in: catalog)
    self.inventory = inventory
    if changesHead, !isDryRun {
      result.catalog = try await catalog.replaceVersions(versions, retired: result.retired)
      result.changedHead = true
    }

    let generation = head.generation + (changesHead ? 1 : 0)
    let store = catalog.repository.store
    var garbage: [String] = []
    for object in try await store.listAll() where !needed.contains(object.name) {
      let born = ObjectReference.generation(ofName: object.name)
      if born.map({ $0 < generation }) ?? ObjectName.isLeftover(object.name) {
        garbage.append(object.name)
        result.deletedBytes += object.size
      } else if born == nil, ![ObjectName.head, ObjectName.probe].contains(object.name) {
        result.foreignObjects += 1
      }
    }
    result.deletedObjects = garbage.count
    if !isDryRun { try await store.delete(garbage) }
    return result
  }

  private func decide(_ catalog: Catalog, now: UInt64) async throws -> PruneResult {
    let head = catalog.head
    let considered = head.versions.filter { !policy.forgottenVersions.contains($0.number) }
    var inventory = inventory
    let candidates = try await inventory.candidates(considered, in: catalog)
    self.inventory = inventory
    let reasons = policy.reasons(toKeep: candidates, now: now)

    var result = PruneResult(catalog: catalog)
    for version in head.versions {
      if let reasons = reasons[version.number] {
        result.kept.append((version, reasons))
      } else {
        result.removed.append(version)
      }
    }
    result.retired = (head.retired + result.removed.map { .init(version: $0, since: now) }).filter {
      !policy.hasExpired(retiredAt: $0.since, now: now)
        && !policy.forgottenVersions.contains($0.version.number)
    }
    return result
  }
}

/// Remembers which objects each version needs. Manifests and tables never change, so each is read and checked once.
private struct Inventory {
  private struct Contents {
    let keyspaces: [KeyspaceName]
    let layers: [RepositoryManifest.Layer]
    let patchParts: [ObjectReference]
  }

  private var contents: [RepositoryHead.Version: Contents] = [:]
  private var layers: [RepositoryManifest.Layer: [ObjectReference]] = [:]

  mutating func candidates(_ versions: [RepositoryHead.Version], in catalog: Catalog) async throws
    -> [RetentionPolicy.Candidate]
  {
    zip(versions, try await contents(of: versions, in: catalog)).map {
      RetentionPolicy.Candidate(number: $0.number, time: $0.time, keyspaces: $1.keyspaces)
    }
  }

  /// The names of all objects of these versions.
  mutating func objects(of versions: [RepositoryHead.Version], in catalog: Catalog) async throws -> Set<
    String
  > {
    let all = try await contents(of: versions, in: catalog)
    var users: [RepositoryManifest.Layer: RepositoryHead.Version] = [:]
    for (version, contents) in zip(versions, all) {
      for layer in contents.layers { users[layer] = version }
    }
    layers = layers.filter { users[$0.key] != nil }
    let unread = users.filter { layers[$0.key] == nil }.map { $0 }
    let tables = try await CodecThreads.map(unread) { layer, version in
      try await Self.reading(version) { try await catalog.objects(of: layer) }
    }
    for (user, objects) in zip(unread, tables) { layers[user.key] = objects }
    let references = Set(versions.map(\.manifest) + all.flatMap(\.patchParts) + layers.values.joined())
    return Set(references.map(\.name))
  }

  private mutating func contents(of versions: [RepositoryHead.Version], in catalog: Catalog) async throws
    -> [Contents]
  {
    let listed = Set(catalog.head.versions + catalog.head.retired.map(\.version))
    contents = contents.filter { listed.contains($0.key) }
    let unread = versions.filter { contents[$0] == nil }
    let read = try await CodecThreads.map(unread) { version in
      let keyspaces = try await Self.reading(version) { try await catalog.manifest(of: version) }.keyspaces
      return Contents(
        keyspaces: keyspaces.map(\.name), layers: keyspaces.flatMap(\.layers),
        patchParts: keyspaces.flatMap(\.patches).flatMap(\.parts))
    }
    for (version, value) in zip(unread, read) { contents[version] = value }
    return versions.compactMap { contents[$0] }
  }

  private static func reading<Value>(_ version: RepositoryHead.Version, _ body: () async throws -> Value)
    async throws -> Value
  {
    do { return try await body() } catch {
      guard let damage = RepositoryError(damageIn: error)?.symptom else { throw error }
      throw RepositoryError(
        .damaged,
        "nothing was pruned, because version \(version.number) cannot be read: \(damage). "
          + "Put the object back, or give the version up with --forget \(version.number)")
    }
  }
}
