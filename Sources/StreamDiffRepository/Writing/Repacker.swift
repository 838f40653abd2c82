import StreamDiffCore
import StreamDiffFiles

/// Writes the listed versions again where they refer to content that none of them has. Their numbers, dates and roots stay.
/// The next prune deletes the former objects.
package struct Repacker: Sendable {
  private let writer: VersionWriter

  package init(_ repository: Repository, warn: @escaping @Sendable (String) -> Void) {
    writer = VersionWriter(repository, warn: warn)
  }

  /// - Returns: how many versions have a new manifest.
  package func run() async throws -> Int {
    let pool = ReadPool(threads: 2, queued: 64)
    let outcome: Result<Int, any Error>
    do {
      let count: Int = try await writer.retryingLostSwaps { try await repack(writer.read().catalog, pool) }
      outcome = .success(count)
    } catch {
      outcome = .failure(error)
    }
    await FileThreads.run { pool.stop() }
    return try outcome.get()
  }

  private func repack(_ catalog: Catalog, _ pool: ReadPool) async throws -> Int {
    var dead = DeadBytes()
    var manifests: [UInt64: ObjectReference] = [:]
    var previous: (old: RepositoryManifest, new: RepositoryManifest)?
    let sources = ContentCache()
    for version in catalog.head.versions {
      let old: RepositoryManifest = try await catalog.manifest(of: version)
      let affected: Set<KeyspaceName> = try await dead.add(old, in: catalog)
      var new: RepositoryManifest = old
      for (position, entry) in old.storedKeyspaces.enumerated() {
        let (before, rewritten) = (previous?.old[entry.name], previous?.new[entry.name])
        var layers: [RepositoryManifest.Layer] = entry.layers
        let inherited = zip(layers, before?.layers ?? []).prefix { $0 == $1 }.map(\.0)
        if layers == before?.layers {
          layers = rewritten?.layers ?? []
        } else if affected.contains(entry.name) || rewritten?.layers.starts(with: inherited) == false {
          let source = try await sources.content(of: entry, layers: layers.count, in: catalog)
          layers = try await rewrite(source, of: entry.name, after: rewritten, in: catalog, pool)
        }
        new.storedKeyspaces[position].layers = layers
        // A patch from a removed version names the keys that it deletes.
        new.storedKeyspaces[position].patches.removeAll {
          !dead.isListed($0.from, in: entry.name) || !dead.isListed($0.to, in: entry.name)
        }
      }
      if new != old { manifests[version.number] = try await catalog.store(new) }
      previous = (old, new)
      sources.keepParts(of: old)
      writer.cache.keepParts(of: new)
    }
    if !manifests.isEmpty { _ = try await catalog.replaceManifests(manifests) }
    return manifests.count
  }

  /// Writes one layer over those of the version before, so that this version has every entry in it.
  private func rewrite(
    _ source: RepositoryContent, of name: KeyspaceName, after previous: RepositoryManifest.Keyspace?,
    in catalog: Catalog, _ pool: ReadPool
  ) async throws -> [RepositoryManifest.Layer] {
    var update = KeyspaceUpdate(of: name, source.kind, after: previous, in: catalog, cache: writer.cache)
    update.isRelease = !catalog.head.tags.isEmpty
    let content: RepositoryContent = try await withUploads(to: catalog.repository.store) {
      [update] uploader in
      try await update.copy(
        source, overLayers: update.keptLayers(liveBytes: source.position.bytes), uploader: uploader,
        pool: pool)
    }
    guard content.position == source.position else {
      throw RepositoryError(
        .damaged, "repacking would change the root of keyspace \(name), so nothing was changed")
    }
    return content.layers
  }
}
