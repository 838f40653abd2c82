import StreamDiffCore

/// The move of a release's channel that its push makes, in the same write of the head that adds the version.
///
/// A second write would have to wait for the store's next second, and caches would show the state between the two. The push
/// may move the channel only if nobody has moved it since the release began, because the release would then do so too.
struct ChannelMove: Sendable {
  /// The head after the write.
  let head: RepositoryHead
  let version: VersionLog.Version
  /// The tags before the write.
  let formerTags: [RepositoryHead.Tag]
}

extension RepositoryRelease {
  /// Adds the version, and moves the channel to it if it may. Beside a release's keyspace there can only be emptied ones,
  /// which the version drops.
  /// - Returns: the number of the version.
  func publish(
    _ entry: RepositoryManifest.Keyspace, message: String, keptBack: [String],
    after latest: VersionWriter.Latest,
    extending parent: UInt64?, with writer: VersionWriter
  ) async throws -> UInt64 {
    let former = latest.catalog.head
    var tags: [RepositoryHead.Tag]?
    // Otherwise the release's own move says why the channel stays.
    if isChannelUnmoved(in: former), try await isComplete(entry, in: latest.catalog) {
      let request = try RepositoryHead.Tagging(target.channel, moves: true)
      tags = try? former.tags(after: request, naming: former.nextVersion)
    }
    var note = LedgerNote()
    note.keptBack = keptBack
    let manifest = try await writer.publish(
      [entry], after: latest, origin: .push, message: message, tags: tags, extending: parent, noting: note)
    if tags != nil, let head = writer.remembered?.catalog.head {
      let version = VersionLog.Version(entry, in: manifest)
      move = ChannelMove(head: head, version: version, formerTags: former.tags)
    }
    return manifest.version
  }

  private func isComplete(_ entry: RepositoryManifest.Keyspace, in catalog: Catalog) async throws -> Bool {
    try await LostObjects.find(in: [entry], of: catalog)?.keyspaces.isEmpty ?? true
  }
}
