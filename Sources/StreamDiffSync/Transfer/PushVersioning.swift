import StreamDiffCore

extension PushOptions {
  /// The request for a source that was just scanned.
  func publishRequest(for local: LocalSource, deletions: SyncOptions.Deletions) -> PublishRequest {
    var request = PublishRequest()
    request.enablesVersions = isAtomic
    request.condition = ifRoot
    request.tag = tag
    request.message = message ?? ""
    var filters = exclude.sorted().map { [1] + Array($0.utf8) }
    if case .external(let content) = local, !content.prefix.isEmpty { filters.append([2] + content.prefix) }
    if deletions != .guarded { filters.append([deletions == .allowed ? 3 : 4]) }
    if !filters.isEmpty { request.filters = SHA256.digest(filters.flatMap { SHA256.digest($0).bytes }) }
    return request
  }
}

extension PublishRequest {
  /// Why a real push would be refused, given the content that a dry run has compared.
  func refusal(ofDryRunAgainst content: KeyspacePosition, hasVersion: Bool, in keyspace: KeyspaceName)
    -> ClientFailure?
  {
    condition.refusal(head: hasVersion || content.entries > 0 ? content.root : nil).map {
      ClientFailure(.refused, $0.description(for: keyspace), reason: .conflict)
    }
  }
}

extension ClientFailure {
  /// Entries that one message names.
  private static let namedEntries = 10

  /// The failure of an atomic push that could not read all of its source.
  init(unpublished unread: [UnreadEntry]) {
    var names = unread.prefix(Self.namedEntries).map { "\(printable($0.path)): \($0.error.detail)" }
    if unread.count > names.count { names.append("and \(unread.count - names.count) more") }
    self.init(
      .failed,
      "could not read \(unread.count) of SOURCE, so nothing was published; fix or --exclude them: "
        + names.joined(separator: "; "))
  }
}
