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
  private var hasCheckedNewest = false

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
    hasCheckedNewest = false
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

    let needed = Set(
      try await objects(of: versions + result.retired.map(\.version), withPatches: true, in: catalog).lazy
        .map(\.name))
    if result.removed.contains(where: { !policy.forgottenVersions.contains($0.number) }) {
      try await checkNewestVersion(of: catalog)
    }
    if changesHead, !isDryRun {
      result.catalog = try await catalog.replaceVersions(versions, retired: result.retired)
      result.changedHead = true
    }

    let generation = head.generation + (changesHead ? 1 : 0)
    let store = catalog.repository.store
    try await store.listInParts { listed in
      var garbage: [String] = []
      for object in listed where !needed.contains(object.name) {
        let born = ObjectReference.generation(ofName: object.name)
        if born.map({ $0 < generation }) ?? ObjectName.isLeftover(object.name) {
          garbage.append(object.name)
          result.deletedBytes += object.size
        } else if born == nil, ![ObjectName.head, ObjectName.probe].contains(object.name) {
          result.foreignObjects += 1
        }
      }
      result.deletedObjects += garbage.count
      if !isDryRun { try await store.delete(garbage) }
    }
    return result
  }

  /// The versions that a policy removes may be the only ones that can still be restored.
  private func checkNewestVersion(of catalog: Catalog) async throws {
    // Checking again after each lost swap would let a busy writer starve the prune.
    guard !hasCheckedNewest, let newest = catalog.head.versions.last else { return }
    let objects = try await objects(of: [newest], withPatches: false, in: catalog)
    if let symptom = try await LostObjects.symptoms(of: objects, in: catalog).values.min() {
      throw RepositoryError(
        .damaged,
        "nothing was pruned, because the newest version, \(newest.number), cannot be restored: \(symptom). "
          + "Put the object back, or write a new version first")
    }
    hasCheckedNewest = true
  }

  private func objects(of versions: [RepositoryHead.Version], withPatches: Bool, in catalog: Catalog)
    async throws -> [ObjectReference]
  {
    var inventory = exchange(&inventory, with: Inventory())
    defer { self.inventory = inventory }
    return try await inventory.objects(of: versions, withPatches: withPatches, in: catalog)
  }

  private func decide(_ catalog: Catalog, now: UInt64) async throws -> PruneResult {
    let head = catalog.head
    let considered = head.versions.filter { !policy.forgottenVersions.contains($0.number) }
    var inventory = exchange(&inventory, with: Inventory())
    defer { self.inventory = inventory }
    let candidates = try await inventory.candidates(considered, in: catalog)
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
