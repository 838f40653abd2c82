package import StreamDiffCore

/// The earlier versions of a keyspace, against which the push of a release is judged.
package protocol RetainedVersions: Sendable {
  /// Runs `body` with a client whose comparisons see one version.
  /// - Throws: `.refused` with the reason `.conflict` if the version has expired.
  func comparing<Value>(with version: VersionLog.Version, _ body: (any PushClient) async throws -> Value)
    async throws -> Value
  /// - Parameter paths: in key order.
  /// - Returns: the records of those paths that the version has.
  func records(of paths: [[UInt8]], in version: VersionLog.Version) async throws -> [[UInt8]: DirectoryRecord]
  /// The values of keys that the version has, in their order.
  func values(of keys: [[UInt8]], in version: VersionLog.Version) async throws -> [[UInt8]]
  /// The same versions on a server, which keeps drafts and can restore files from them; `nil` for a repository.
  var onServer: KeyspaceVersions? { get }
}

extension RetainedVersions {
  func fileSizes(of paths: [[UInt8]], in version: VersionLog.Version) async throws -> [[UInt8]: UInt64] {
    try await records(of: paths, in: version).mapValues(\.size)
  }
}

extension KeyspaceVersions: RetainedVersions {
  package var onServer: KeyspaceVersions? { self }

  package func values(of keys: [[UInt8]], in version: VersionLog.Version) async throws -> [[UInt8]] {
    try await reading(version) { reader in
      var values: [[UInt8]] = []
      for key in keys { values.append(try await reader.get(key, in: keyspace).value ?? []) }
      return values
    }
  }

  package func comparing<Value>(
    with version: VersionLog.Version, _ body: (any PushClient) async throws -> Value
  ) async throws -> Value {
    try await reading(version) { try await body($0) }
  }
}

extension PushClient {
  /// Runs the deletion guard as a push of a stored version would.
  /// - Parameter name: what a refusal calls that version.
  package func comparison(
    with content: some SyncSource, named name: String, of keyspace: KeyspaceName, kind: KeyspaceKind
  ) async throws -> VersionComparison {
    var question = Comparison(keyspace: keyspace, kind: kind)
    question.rules = PlanRules()
    question.rules.succession = .release
    question.rules.deletionGuard = DeletionGuard(source: name)
    question.rules.retainedSizes = { try await retainedSizes(of: $0, in: keyspace, after: PublishRequest()) }
    let found = try await compare(GuardedVersion(content: content), question, into: PlanSummary(kind))
    return VersionComparison(
      changed: found.differences.changed, deleted: found.differences.deleted,
      refusal: found.refusal.map(ClientFailure.init))
  }
}

/// A stored version whose links out of the tree count as deletions, as those of a directory on disk do.
private struct GuardedVersion<Content: SyncSource>: SyncSource, ContentWrapper {
  let content: Content

  var index: LogIndex { content.index }
  var countedEntries: Int { content.countedEntries }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try content.readValues(of: keys, visit)
  }

  func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    guard kind == .directory else { return EntrySorter(rules) }
    return DirectorySorter(content, rules, isOutsideLink: isOutsideLink)
  }

  /// An unreadable record counts as such a link, which only makes the guard stricter.
  private func isOutsideLink(_ path: [UInt8]) -> Bool {
    var isOutside = true
    try? content.readValues(of: [DirectoryKey.record(path)]) { _, value in
      let record = try DirectoryRecord(decoding: value.withUnsafeBytes { Array($0) }, path: path)
      isOutside = false
      if case .link(let target) = record.content { isOutside = LinkTarget.leavesTree(target, from: path) }
    }
    return isOutside
  }
}
