import StreamDiffCore
import StreamDiffFiles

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
  /// Whether unused objects stay, because a writer may still publish them.
  package var hasRunningUpload = false
  /// Whether the rules removed nothing, because the newest version is in this machine's future.
  var isClockBehind = false
  /// What `Repacker` would remove, before compression; `nil` if it was not counted.
  package var deadBytes: Int?

  package var warning: String? {
    guard isClockBehind, let newest = catalog.head.versions.last else { return nil }
    return "the --keep options remove nothing, because v\(newest.number) is dated "
      + "\(readable(unixTime: newest.time)), which is in this machine's future: correct the clock that is wrong"
  }
}

/// Removes versions from a repository, and deletes the objects that no version needs.
///
/// It takes no lock. A writer refers only to the objects of the head that it read, and to new ones named after that head's
/// generation, and its swap fails once the head has changed. So if a head does not reach an object of an earlier generation,
/// no later head does either.
///
/// A prune never deletes files that StreamDiff did not write. If a needed manifest is unreadable, or the newest version
/// lacks an object, it changes nothing.
package actor Pruner {
  /// How often a prune starts again because a writer has replaced the head.
  private static let attempts = 8

  private let policy: RetentionPolicy
  private var inventory = Inventory()
  private var hasCheckedNewest = false

  /// An instance remembers manifests and tables, so a later prune of the same repository reads only new ones.
  package init(_ policy: RetentionPolicy) { self.policy = policy }

  /// - Parameters:
  ///   - now: seconds since 1970. It decides when a grace period ends, and for how long a loss keeps its version.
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

    let needed = try await names(of: versions + result.retired.map(\.version), in: catalog)
    if result.removed.contains(where: { !policy.forgottenVersions.contains($0.number) }) {
      try await checkNewestVersion(of: catalog)
    }
    let upload = catalog.upload ?? Upload(to: catalog.repository)
    if changesHead, !isDryRun { try await swap(&result, upload) }
    let generation = head.generation + (changesHead ? 1 : 0)
    let hasUploads = try await sweep(before: generation, keeping: needed, &result, isDryRun: isDryRun)
    guard !onlyIfDue else { return result }

    // A writer may still publish the objects that were made for this head, until the head is replaced.
    if hasUploads, !changesHead {
      if try await upload.isOtherRunning(in: catalog) {
        result.hasRunningUpload = true
      } else {
        try await removeUploads(keeping: needed, &result, upload, isDryRun: isDryRun)
      }
    }
    // The prune has succeeded, and `repo verify` reports damage.
    result.deadBytes = try? await DeadBytes.count(in: catalog, of: versions)
    return result
  }

  private func removeUploads(
    keeping needed: Set<String>, _ result: inout PruneResult, _ upload: Upload, isDryRun: Bool
  ) async throws {
    let generation = result.catalog.head.generation + 1
    if isDryRun {
      (result.deletedObjects, result.deletedBytes) = (0, 0)
    } else {
      do { try await swap(&result, upload) } catch let error as RepositoryError where error.code == .conflict
      {
        result.hasRunningUpload = true
        return
      }
    }
    _ = try await sweep(before: generation, keeping: needed, &result, isDryRun: isDryRun)
  }

  /// If the storage is too full to take the head, it first deletes what needs no swap.
  private func swap(_ result: inout PruneResult, _ upload: Upload) async throws {
    let (catalog, versions) = (result.catalog, result.kept.map(\.version))
    do {
      result.catalog = try await catalog.replaceVersions(versions, retired: result.retired)
    } catch let error as ObjectStoreError where error.isFull {
      let listed = catalog.head.versions + catalog.head.retired.map(\.version)
      if let needed = try? await names(of: listed, in: catalog) {
        _ = try await sweep(before: catalog.head.generation, keeping: needed, &result, isDryRun: false)
      }
      for object in try await upload.discard(for: catalog) {
        result.deletedObjects += 1
        result.deletedBytes += object.bytes
      }
      do {
        result.catalog = try await catalog.replaceVersions(versions, retired: result.retired)
      } catch let error as ObjectStoreError where error.isFull {
        throw ObjectStoreError(
          .full,
          "a prune must write the head before it deletes a version or another machine's upload: \(error)")
      }
    }
    result.changedHead = true
  }

  /// Deletes the objects of earlier generations that are not needed.
  /// - Returns: whether there are later ones that are not needed either.
  private func sweep(
    before generation: UInt64, keeping needed: Set<String>, _ result: inout PruneResult, isDryRun: Bool
  ) async throws -> Bool {
    let store = result.catalog.repository.store
    var hasUploads = false
    result.foreignObjects = 0
    try await store.listInParts { listed in
      var garbage: [String] = []
      for object in listed where !needed.contains(object.name) {
        let born = ObjectReference.generation(ofName: object.name)
        if born.map({ $0 < generation }) ?? ObjectName.isLeftover(object.name) {
          garbage.append(object.name)
          result.deletedBytes += object.size
        } else if born == generation {
          hasUploads = true
        } else if born == nil, !ObjectName.isMutable(object.name) {
          result.foreignObjects += 1
        }
      }
      result.deletedObjects += garbage.count
      if !isDryRun { try await store.delete(garbage) }
    }
    return hasUploads
  }

  private func names(of versions: [RepositoryHead.Version], in catalog: Catalog) async throws -> Set<String> {
    Set(try await objects(of: versions, withPatches: true, in: catalog).lazy.map(\.name))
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
    let ledger = policy.hasRules ? try await catalog.ledger() : HeadLedger()
    let candidates = try await inventory.candidates(
      considered, in: catalog, isOnStable: head.tag(named: .stable) == nil ? [:] : ledger.isOnStable)
    var reasons = policy.reasons(toKeep: candidates, now: now)
    for tag in head.tags {
      guard !policy.forgottenVersions.contains(tag.version) else {
        throw RepositoryError(
          .refused,
          "version \(tag.version) has the tag \(tag.name): move it, or run `streamdiff repo untag`, first")
      }
      guard policy.hasRules else { continue }
      reasons[tag.version, default: []].append(.tag(tag.name))
      if let previous = tag.previous, !policy.forgottenVersions.contains(previous) {
        reasons[previous, default: []].append(.formerTag(tag.name))
      }
    }
    for tag in ledger.lostTags {
      for case let number? in [tag.version, tag.previous] where !policy.forgottenVersions.contains(number) {
        reasons[number, default: []].append(.lostTag(tag.name))
      }
    }
    for version in considered where version.number < ledger.rebuiltBelow && reasons[version.number] == nil {
      reasons[version.number] = [.rebuilt]
    }

    var result = PruneResult(catalog: catalog)
    for version in head.versions {
      if let reasons = reasons[version.number] {
        result.kept.append((version, reasons))
      } else {
        result.removed.append(version)
      }
    }
    let newest = head.versions.last?.time ?? 0
    result.isClockBehind = policy.isBehind(newest, now: now)
    result.retired = (head.retired + result.removed.map { .init(version: $0, since: now) }).compactMap {
      policy.remaining($0, now: now, newest: newest)
    }
    return result
  }
}
