package import StreamDiffCore

/// What a channel's machines would change if it moved from one retained version to another.
package struct VersionComparison: Hashable, Sendable {
  /// The files and links, or keys, that differ. The count includes the deleted ones.
  package let changed: Int
  package let deleted: Int
  /// Why the deletion guard refuses the move; `nil` if it passes.
  package let refusal: ClientFailure?
}

extension KeyspaceVersions {
  /// Runs the deletion guard as a publish of the directory `to` over `from` would. It reads records and keys, and no content.
  /// - Throws: `.refused` with the reason `.conflict` if one of the versions has expired.
  package func comparison(from: VersionLog.Version, to: VersionLog.Version) async throws(ClientFailure)
    -> VersionComparison
  {
    guard from.root != to.root else { return VersionComparison(changed: 0, deleted: 0, refusal: nil) }
    var change = VersionChange(versions: self, from: from, to: to)
    var refusal: ClientFailure?
    do {
      try await diff(from: from.name, to: to.name) { try change.add($0) }
      try await change.judge()
    } catch {
      let failure = ClientFailure(error)
      guard failure.reason == .tooManyDeletions else {
        throw await expiry(among: [from, to], behind: failure) ?? failure
      }
      refusal = failure
    }
    let counted = change.counted
    return VersionComparison(
      changed: counted.count, deleted: counted.count { $0.kind == .deleted }, refusal: refusal)
  }

  /// Runs `body` with a client that reads one version from the member that takes this client's writes.
  /// - Throws: `.refused` with the reason `.conflict` if the version has expired.
  func reading<Value>(_ version: VersionLog.Version, _ body: (StreamDiffClient) async throws -> Value)
    async throws -> Value
  {
    let pin = VersionPin(keyspace: keyspace, version: version)
    let reader = StreamDiffClient(over: FailoverConnection(reading: pin, on: client.connection))
    do { return try await reader.closing(addsHint: false) { try await body($0) } } catch {
      throw await expiry(among: [version], behind: ClientFailure(error)) ?? error
    }
  }

  package func records(of paths: [[UInt8]], in version: VersionLog.Version) async throws -> [[UInt8]:
    DirectoryRecord]
  {
    try await reading(version) { reader in
      var records: [[UInt8]: DirectoryRecord] = [:]
      try await reader.forEachRecord(of: paths, in: keyspace) { records[$0] = $1 }
      return records
    }
  }

  /// Asks the log whether a read has failed because its version is gone. The server gives no typed reason for that.
  private func expiry(among wanted: [VersionLog.Version], behind failure: ClientFailure) async
    -> ClientFailure?
  {
    guard failure.kind == .failed, failure.reason == nil else { return nil }
    var retained: [VersionLog.Version] = []
    do { retained = try await log().versions } catch {
      guard error.missingKeyspace != nil else { return nil }
    }
    let expired = wanted.first { version in
      !retained.contains { $0.number == version.number && $0.root == version.root }
    }
    return expired.map {
      ClientFailure(.refused, "\($0.name) of \(keyspace) has expired meanwhile", reason: .conflict)
    }
  }
}

/// Derives the operations of a push from the diff of two versions, and hands them to the sorter and the guard of a push.
private struct VersionChange {
  let versions: KeyspaceVersions
  let from: VersionLog.Version
  let to: VersionLog.Version
  var kind: KeyspaceKind = .directory
  /// In key order.
  var changes: [VersionDiff.Change] = []

  /// The changes that a user counts.
  var counted: [VersionDiff.Change] { changes.filter { kind == .plain || !DirectoryKey.isDirectory($0.key) } }

  mutating func add(_ page: VersionDiff) throws {
    guard page.from.root == from.root, page.to.root == to.root else {
      throw ClientFailure(.refused, "\(versions.keyspace) was dropped and created again", reason: .conflict)
    }
    kind = page.kind
    changes += page.changes
  }

  /// - Throws: `SyncLocalError` if the guard refuses the change.
  func judge() async throws {
    let deletionGuard = DeletionGuard(source: to.name)
    guard kind == .plain else { return try await judgeFiles(by: deletionGuard) }
    var sorter = EntrySorter(PlanRules())
    _ = sorter.sort(changes.map { PlannedOperation($0.kind, at: $0.key) })
    try deletionGuard.pass(sorter.deletions, entries: from.entries, source: (to.entries, to.entries))
  }

  private func judgeFiles(by deletionGuard: DeletionGuard) async throws {
    guard changes.contains(where: { $0.kind != .added }) else { return }
    let new = ChangedRecords(records: try await versions.records(of: paths(unless: .deleted), in: to))
    guard changes.contains(where: { $0.kind == .deleted || new.isOutsideLink($0.key) }) else { return }
    let old = try await versions.records(of: paths(unless: .added), in: from)
    var sorter = DirectorySorter(new, PlanRules(), isOutsideLink: new.isOutsideLink)
    var finder = RenameFinder(deletingSide: .remote)
    for change in changes {
      let operations = try await operations(of: change, from: old[change.key], to: new.records[change.key])
      _ = try sorter.sort(operations)
      finder.add(operations)
    }
    _ = sorter.finish()
    let renames = try finder.find(reading: new.readDirectoryRecords)
    var round = sorter.deletions
    round.plan.excuse(renames)
    try await renames.unrelated.discountSuccessors(
      in: &round, of: new, scope: .release, retainedSizes: { _ in old.mapValues(\.size) },
      on: versions.client.pool)
    let files = try await countFiles(in: to)
    try deletionGuard.pass(round, entries: from.entries, source: (to.entries, files))
  }

  private func paths(unless kind: VersionDiff.Change.Kind) -> [[UInt8]] {
    counted.filter { $0.kind != kind }.map(\.key)
  }

  /// The operations on one path, in key order.
  private func operations(of change: VersionDiff.Change, from old: DirectoryRecord?, to new: DirectoryRecord?)
    async throws -> [PlannedOperation]
  {
    let before = try await contentKeys(of: old, at: change.key, in: from)
    let after = try await contentKeys(of: new, at: change.key, in: to)
    let keys = before.symmetricDifference(after).inKeyOrder()
    let record = PlannedOperation(change.kind, at: DirectoryKey.record(change.key))
    return [record] + keys.map { PlannedOperation(before.contains($0) ? .deleted : .added, at: $0) }
  }

  /// The keys of a file's pages and pieces.
  private func contentKeys(of record: DirectoryRecord?, at path: [UInt8], in version: VersionLog.Version)
    async throws -> Set<[UInt8]>
  {
    guard case .file(let depth, _, let items)? = record?.content else { return [] }
    if depth == 0 { return Set(items.map { DirectoryKey.piece(path, $0.digest) }) }
    var keys: Set<[UInt8]> = []
    try await forEachKey(under: DirectoryKey.record(path), in: version) { keys.insert($0) }
    keys.remove(DirectoryKey.record(path))
    return keys
  }

  private func countFiles(in version: VersionLog.Version) async throws -> Int {
    if let files = version.files { return files }
    if let files = try await versions.log(of: version.name, countsFiles: true).head?.files { return files }
    // The server gives up a count that takes long.
    var files = 0
    try await forEachKey(under: [], in: version) { if DirectoryKey.isFileRecord($0) { files += 1 } }
    return files
  }

  private func forEachKey(under prefix: [UInt8], in version: VersionLog.Version, _ visit: ([UInt8]) -> Void)
    async throws
  {
    try await versions.reading(version) { reader in
      try await reader.scan(prefix: prefix, keysOnly: true, in: versions.keyspace) { page in
        for entry in page.entries { visit(entry.key) }
      }
    }
  }
}

/// The records of a version's changed files. The guard reads nothing else of a source that excludes no path.
private struct ChangedRecords: SyncSource {
  let records: [[UInt8]: DirectoryRecord]
  let tree: MerkleTree = MerkleTree()

  func isOutsideLink(_ path: [UInt8]) -> Bool {
    guard case .link(let target)? = records[path]?.content else { return false }
    return LinkTarget.leavesTree(target, from: path)
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]) {}

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    for (index, key) in keys.enumerated() {
      let value = records[Array(DirectoryKey.path(of: key))]?.encode() ?? []
      try visit(index, value.span.bytes)
    }
  }
}

extension PlannedOperation {
  fileprivate init(_ kind: VersionDiff.Change.Kind, at key: [UInt8]) {
    switch kind {
    case .added: self.init(key: key, change: .put(valueBytes: 0), expectation: .absent)
    case .changed: self.init(key: key, change: .put(valueBytes: 0), expectation: .any)
    case .deleted: self.init(key: key, change: .delete, expectation: .any)
    }
  }
}
