package import StreamDiffCore

/// Changes the tags of a repository without adding a version.
package struct RepositoryTags: Sendable {
  private let writer: VersionWriter

  package init(of repository: Repository, warn: @escaping @Sendable (String) -> Void) {
    writer = VersionWriter(repository, warn: warn)
  }

  /// - Parameter allowed: without `.withdrawn`, content that was rolled back from the tag throws `.refused`.
  /// - Returns: the tag afterwards, and whether it has changed.
  package func tag(
    _ selector: RepositoryHead.Selector, _ request: RepositoryHead.Tagging, allowing allowed: Set<Danger> = []
  ) async throws -> (tag: RepositoryHead.Tag, hasChanged: Bool) {
    try await writer.retryingLostSwaps {
      let catalog: Catalog = try await writer.read { _, _ in nil }.catalog
      let version: RepositoryHead.Version = try catalog.head.version(selector)
      guard catalog.head.versions.contains(version) else {
        throw RepositoryError(.notFound, "v\(version.number) has been pruned, so it cannot get a tag")
      }
      // Readers must not be sent to a version that they cannot open.
      let manifest: RepositoryManifest = try await catalog.manifest(of: version)
      if !allowed.contains(.withdrawn), catalog.head.tag(named: request.name)?.version != version.number,
        let root = manifest.releasedRoot,
        let withdrawal = try await catalog.withdrawal(of: root, from: request.name)
      {
        throw RepositoryError(.refused, withdrawal.refusal(ofMoveTo: version.number))
      }
      let tags: [RepositoryHead.Tag] = try catalog.head.tags(after: request, naming: version.number)
      try await writer.replaceTags(tags, in: catalog)
      guard let tag = tags.first(where: { $0.name == request.name }) else {
        preconditionFailure("a request has not made its tag")
      }
      return (tag, tags != catalog.head.tags)
    }
  }

  /// - Parameter confirm: its error leaves the tag in place.
  /// - Returns: the tag that was removed.
  package func untag(_ name: VersionTag, confirm: (RepositoryHead.Tag) throws -> Void) async throws
    -> RepositoryHead.Tag
  {
    try await writer.retryingLostSwaps {
      let catalog: Catalog = try await writer.read { _, _ in nil }.catalog
      guard let tag = catalog.head.tag(named: name) else { throw RepositoryError(missingTag: name) }
      try confirm(tag)
      try await writer.replaceTags(catalog.head.tags.filter { $0 != tag }, in: catalog)
      return tag
    }
  }
}

extension RepositoryError {
  init(missingTag name: VersionTag) {
    self.init(.notFound, "the repository has no tag \(name): `streamdiff repo log` lists the tags")
  }
}
