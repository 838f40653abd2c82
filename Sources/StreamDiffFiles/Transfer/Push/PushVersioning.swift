import StreamDiffCore

extension PushOptions {
  /// - Parameter local: the source that was just scanned; `nil` for a directory that an `EarlyPush` is still scanning.
  func publishRequest(for local: LocalSource?, deletions: SyncOptions.Deletions) -> PublishRequest {
    var request = PublishRequest()
    request.enablesVersions = isAtomic
    request.condition = ifRoot
    request.tag = tag
    request.needsIntact = refusesDamage
    request.message = message ?? ""
    request.takesAnyDraft = isAtomic && deletions != .none && local.map(EarlyPush.mayHaveSent) ?? true
    var filters = (exclude.contains(where: Exclusions.isException) ? exclude : exclude.sorted()).map {
      [1] + Array($0.utf8)
    }
    if deletesExcluded { filters = [] }
    if case .external(let content)? = local, !content.prefix.isEmpty { filters.append([2] + content.prefix) }
    if deletions != .guarded { filters.append([deletions == .allowed ? 3 : 4]) }
    if !filters.isEmpty { request.filters = SHA256.digest(filters.flatMap { SHA256.digest($0).bytes }) }
    return request
  }
}

extension PublishRequest {
  /// Why a real push would be refused, given the content that a dry run has compared.
  func refusal(
    ofDryRunAgainst content: KeyspacePosition, hasVersion: Bool, sourceRoot: Digest,
    in versions: KeyspaceVersions
  ) async throws(ClientFailure) -> ClientFailure? {
    let keyspace = versions.keyspace
    if needsVersions, !enablesVersions, !hasVersion {
      // A keyspace whose first atomic push has not finished is versioned, although it has no version.
      do { _ = try await versions.log() } catch {
        guard error.kind == .failed || error.kind == .refused else { throw error }
        return ClientFailure(Self.notVersioned(keyspace))
      }
    }
    var hasHead = hasVersion || content.entries > 0
    // An empty ordinary keyspace has no head for a condition, nor has the v1 that it has become.
    if condition == .absent, hasVersion, content.entries == 0 {
      hasHead = try await versions.log().head?.isAdopted != true
    }
    if let mismatch = condition.refusal(head: hasHead ? content.root : nil) {
      return ClientFailure(.refused, mismatch.description(for: keyspace), reason: .conflict)
    }
    guard let tag, hasVersion else { return nil }
    let log = try await versions.log()
    guard let owner = log.versions.first(where: { $0.tags.contains(tag.description) }) else { return nil }
    if owner == log.head, owner.root == sourceRoot, !owner.hasUnfinishedPush { return nil }
    let reason = VersionRefusal.tagInUse(tag, VersionNumber(owner.number))
    return ClientFailure(.refused, reason.description(for: keyspace))
  }
}

extension ClientFailure {
  /// Entries that one message names.
  private static let namedEntries = 10

  /// The failure of an atomic push that could not read all of its source.
  init(unpublished unread: [UnreadEntry]) {
    var names = unread.prefix(Self.namedEntries).map { "\(printable($0.path)): \($0.error.detail)" }
    if unread.count > names.count { names.append("and \(unread.count - names.count) more") }
    self = ClientFailure(
      .failed,
      "could not read \(unread.count) of the files, so nothing was published; fix or --exclude them: "
        + names.joined(separator: "; ")
    ).caused(by: .source)
  }

  /// Marks the failures of `read` as those of the source, which a continuous push outlasts.
  static func readingSource<Value>(_ read: () async throws -> Value) async throws(ClientFailure) -> Value {
    do { return try await read() } catch { throw ClientFailure(error).caused(by: .source) }
  }
}
