package import StreamDiffCore
import StreamDiffFiles

/// The repository of a NAME, as the verbs use it: its only keyspace is NAME, and its tags are channels.
extension Catalog {
  /// The keyspace of a version, which must have no other. A tag names a version of all keyspaces, so moving it for one would
  /// strand the readers of the others. The signed name also keeps one application's repository from passing for another's.
  package func soleKeyspace(_ name: KeyspaceName, in manifest: RepositoryManifest) throws(RepositoryError)
    -> RepositoryManifest.Keyspace
  {
    let place = "v\(manifest.version) of \(repository.store.address)"
    guard manifest.origin == .push else {
      throw RepositoryError(.refused, "\(place) is a backup, not a release: choose another --repo or NAME")
    }
    let others = manifest.keyspaces.filter { $0.name != name }
    guard let own = manifest[name] else {
      let found = others.first.map { "the keyspace \($0.name)" } ?? "no keyspace"
      throw RepositoryError(
        .refused,
        "\(place) holds \(found), not \(name): check --repo and NAME, or use `push --repo` and `pull --repo`")
    }
    if let other = others.first(where: { $0.position.entries > 0 }) {
      throw RepositoryError(
        .refused,
        "\(place) also holds the keyspace \(other.name), whose readers follow the same tags: give \(name) a repository "
          + "of its own. If \(other.name) is there by mistake, push an empty directory to it with --delete-anyway"
      )
    }
    return own
  }

  /// Describes some versions as a server's log would, the newest first. Each takes a request, and pruned ones are left out.
  package func versions(_ numbers: Set<UInt64>, of name: KeyspaceName) async throws -> [VersionLog.Version] {
    let listed = Array(head.versions.filter { numbers.contains($0.number) }.reversed())
    return try await CodecThreads.map(listed) { try await describe($0, of: name) }
  }

  private func describe(_ listed: RepositoryHead.Version, of name: KeyspaceName) async throws
    -> VersionLog.Version
  {
    var version: VersionLog.Version
    do {
      let manifest = try await manifest(of: listed)
      let isNewest = listed == head.versions.last
      let keyspace = try (isNewest ? nil : manifest[name]) ?? soleKeyspace(name, in: manifest)
      version = VersionLog.Version(keyspace, in: manifest)
      version.isUnusable = (try? soleKeyspace(name, in: manifest)) == nil
    } catch {
      guard RepositoryError(damageIn: error) != nil else { throw error }
      // A channel must be able to leave a damaged version. No content has this root.
      version = VersionLog.Version(number: listed.number, root: listed.manifest.digest)
      version.isUnusable = true
    }
    version.created = listed.time
    version.tags = head.tags.filter { $0.version == listed.number }.map(\.name.description)
    return version
  }

  /// - Throws: `.conflict` if a prune has removed the version.
  func manifest(ofListed number: UInt64) async throws -> RepositoryManifest {
    guard let listed = head.versions.last(where: { $0.number == number }) else {
      throw RepositoryError(.conflict, "v\(number) of \(repository.store.address) has been pruned meanwhile")
    }
    return try await manifest(of: listed)
  }
}

extension VersionLog.Version {
  init(_ keyspace: RepositoryManifest.Keyspace, in manifest: RepositoryManifest) {
    self.init(number: manifest.version, root: keyspace.position.root)
    bytes = keyspace.position.bytes
    created = manifest.time
    message = manifest.message
  }
}
