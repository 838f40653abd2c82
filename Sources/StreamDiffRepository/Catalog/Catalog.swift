package import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// A repository as one authenticated head shows it. Everything that it returns is tied to that head by hashes.
package struct Catalog: Sendable {
  package let repository: Repository
  package let head: RepositoryHead
  /// The key that has signed the head. It means something only if the user's keys name it.
  package let signer: VerifyingKey?
  let seen: SeenHead
  let tag: EntityTag?
  /// Learns of everything that is written through this catalog.
  var upload: Upload?

  init(
    _ repository: Repository, _ head: RepositoryHead, signer: VerifyingKey?, seen: SeenHead, tag: EntityTag?
  ) {
    (self.repository, self.head, self.signer, self.seen, self.tag) = (repository, head, signer, seen, tag)
  }

  package var isEncrypted: Bool { repository.keys.encryption != nil }

  package var codec: ObjectCodec { ObjectCodec(repository: head.id, encryption: repository.keys.encryption) }

  /// The order of the keys counts before that of the generations, which a stolen key may have raised.
  func isNewer(than other: Catalog) -> Bool {
    guard head.id == other.head.id else { return false }
    guard signer == other.signer else { return repository.keys.replaces(other.signer, by: signer) }
    return head.generation > other.head.generation
  }

  // MARK: Reading

  package func manifest(at selector: RepositoryHead.Selector) async throws -> RepositoryManifest {
    try await manifest(of: head.version(selector))
  }

  /// - Returns: `nil` if the repository has no version.
  package func latestManifest() async throws -> RepositoryManifest? {
    guard let version = head.versions.last else { return nil }
    return try await manifest(of: version)
  }

  package func manifest(of version: RepositoryHead.Version) async throws -> RepositoryManifest {
    if let last = repository.lastManifest.withLock({ $0 }), last.object == version.manifest {
      return last.manifest
    }
    let envelope = try Envelope(
      opening: try await object(version.manifest), as: .manifest, keys: repository.keys)
    let manifest = try RepositoryManifest(decoding: envelope.body)
    guard envelope.id == head.id, envelope.signer == signer, manifest.version == version.number,
      manifest.time == version.time
    else { throw version.manifest.damage("is not the manifest of version \(version.number)") }
    repository.lastManifest.withLock {
      if $0?.manifest.version ?? 0 <= manifest.version { $0 = (version.manifest, manifest) }
    }
    return manifest
  }

  /// Fetches the stored bytes of an object from the storage, and checks their hash.
  package func object(_ object: ObjectReference) async throws -> [UInt8] {
    try await repository.source.object(object)
  }

  package func patchPart(_ part: ObjectReference) async throws -> [UInt8] {
    try codec.part(part, as: .patch, stored: try await object(part))
  }

  /// The size of a part once it is decrypted.
  package func plainBytes(of part: ObjectReference) -> Int {
    max(0, part.bytes - (isEncrypted ? ObjectCipher.saltBytes + ObjectCipher.tagBytes : 0))
  }

  /// Lists all objects of a layer, by reading its table.
  package func objects(of layer: RepositoryManifest.Layer) async throws -> [ObjectReference] {
    layer.table + (try await LayerReader.table(of: layer, repository.source, codec)).objects
  }

  /// Fetches a keyspace's indexes, and checks them against its root.
  /// - Parameter earlier: content of this repository whose layers and tree need not be read again.
  package func content(of keyspace: RepositoryManifest.Keyspace, reusing earlier: RepositoryContent? = nil)
    async throws -> RepositoryContent
  {
    var content = try await content(of: keyspace, lowestLayers: keyspace.layers.count, reusing: earlier)
    let hasTop = try await CodecThreads.pool.run { [content] in try content.hasTopRecord() }
    guard content.position == keyspace.position, keyspace.isArchive == (hasTop && keyspace.kind == .directory)
    else {
      throw RepositoryError(
        damage:
          "the layers of keyspace \(keyspace.name) have root \(content.position.root) and contradict the manifest, "
          + "which records \(keyspace.position.root)")
    }
    if keyspace.hasUnfinishedPush { content.pushState = .unfinished }
    return content
  }

  /// The content below the layers that a merge replaces. No root is recorded for it.
  package func content(
    of keyspace: RepositoryManifest.Keyspace, lowestLayers count: Int,
    reusing earlier: RepositoryContent? = nil
  ) async throws -> RepositoryContent {
    let known = earlier?.readers ?? []
    let readers = try await CodecThreads.map(Array(keyspace.layers.prefix(count))) { layer in
      if let reader = known.first(where: { $0.layer == layer }) { return reader }
      return try await LayerReader(opening: layer, repository.source, codec)
    }
    return try await (earlier ?? RepositoryContent(emptyOf: keyspace.kind)).changed(
      to: readers, kind: keyspace.kind)
  }

  // MARK: Writing

  /// Refuses a writer that would have to drop the signature.
  package func checkWritable() throws(RepositoryError) {
    guard let signer, signer != repository.keys.signing?.verifyingKey else { return }
    throw RepositoryError(
      .refused, "\(repository.store.address) is signed by \(signer): give its private key with --sign-key")
  }

  package func layerWriter(uploader: ObjectUploader, isRelease: Bool = false) -> LayerWriter {
    LayerWriter(for: self, uploader: uploader, isRelease: isRelease)
  }

  /// - Parameter bytes: an encoded `RootPatch`.
  package func writePatch(_ bytes: [UInt8], from: Digest, to: Digest, uploader: ObjectUploader) async throws
    -> RepositoryManifest.Patch
  {
    var patch = RepositoryManifest.Patch(from: from, to: to, parts: [])
    for (object, stored) in codec.parts(of: bytes, as: .patch, generation: head.generation) {
      try await upload?.willStore(object, isUnique: isEncrypted, for: self)
      try await uploader.add(object.name, stored)
      patch.parts.append(object)
    }
    return patch
  }

  /// Writes a patch with one part in memory at a time.
  func writePatch(_ patch: RootPatch, uploader: ObjectUploader) async throws -> RepositoryManifest.Patch {
    var listed = RepositoryManifest.Patch(from: patch.header.from, to: patch.header.to.root, parts: [])
    for offset in stride(from: 0, to: patch.byteCount, by: RepositoryLimits.partBytes) {
      let bytes = try await FileThreads.run { () throws in
        try patch.read(from: offset, count: RepositoryLimits.partBytes)
      }
      listed.parts += try await writePatch(bytes, from: listed.from, to: listed.to, uploader: uploader).parts
    }
    return listed
  }

  /// Adds a version. Its objects must be durable, and either written through this catalog or part of the latest version.
  /// - Throws: `.conflict` if another writer was first. A prune may then delete the new objects, so write them again.
  package func publish(
    _ keyspaces: [RepositoryManifest.Keyspace], origin: RepositoryManifest.Origin, time: UInt64,
    message: String, tags: [RepositoryHead.Tag]? = nil, extending parent: UInt64? = nil,
    noting note: LedgerNote = LedgerNote()
  ) async throws -> (catalog: Catalog, manifest: RepositoryManifest) {
    try checkWritable()
    try head.checkSpace()
    let manifest = RepositoryManifest(
      version: head.nextVersion, time: time, message: message, origin: origin, keyspaces: keyspaces)
    try await checkReferences(of: manifest, extending: parent)
    let object = try await store(manifest)
    var note = note
    note.root = manifest.releasedRoot
    let catalog = try await swap(
      to: head.adding(object, time: time, tags: tags, token: .random(in: 0 ... .max)), noting: note)
    repository.lastManifest.withLock { $0 = (object, manifest) }
    return (catalog, manifest)
  }

  /// Gives listed versions other manifests, which must have the same numbers, times and content.
  func replaceManifests(_ manifests: [UInt64: ObjectReference]) async throws -> Catalog {
    try await swap(to: head.replacing(manifests, token: .random(in: 0 ... .max)))
  }

  func replaceTags(_ tags: [RepositoryHead.Tag]) async throws -> Catalog {
    try await swap(to: head.replacing(tags: tags, token: .random(in: 0 ... .max)))
  }

  private func swap(to next: RepositoryHead, noting note: LedgerNote = LedgerNote()) async throws -> Catalog {
    guard let upload else { return try await repository.swap(to: next, from: self, noting: note) }
    return try await upload.swap(to: next, from: self, noting: note)
  }

  func store(_ manifest: RepositoryManifest) async throws -> ObjectReference {
    let body = manifest.encoded
    let stored = Envelope.seal(body, as: .manifest, id: head.id, keys: repository.keys)
    do throws(RepositoryError) {
      _ = try RepositoryManifest(decoding: body)
      guard stored.count <= RepositoryLimits.objectBytes else {
        throw RepositoryError(
          .refused, "its manifest is too large: spread the keyspaces over several repositories")
      }
    } catch {
      throw RepositoryError(.refused, "the new version exceeds a limit of the format: \(error)")
    }
    let object = ObjectReference(naming: stored, generation: head.generation)
    // Each new layer has random bytes, and so has a manifest that names one.
    let hasNewLayer = manifest.storedKeyspaces.contains {
      $0.layers.last?.table.first?.generation == head.generation
    }
    try await upload?.willStore(object, isUnique: isEncrypted || hasNewLayer, for: self)
    try await repository.store.put(object.name, stored)
    return object
  }

  /// A prune may already have deleted any other object.
  /// - Parameter parent: the listed version that the manifest builds on; `nil` for the latest one.
  private func checkReferences(of manifest: RepositoryManifest, extending parent: UInt64?) async throws {
    let inherited = manifest.references.filter { $0.generation != head.generation }
    guard !inherited.isEmpty else { return }
    let base: RepositoryManifest? =
      if let parent { try await self.manifest(ofListed: parent) } else { try await latestManifest() }
    let kept = Set(base?.references ?? [])
    if let stray = inherited.first(where: { !kept.contains($0) }) {
      throw RepositoryError(
        .conflict, "\(stray.name) was written for another head of the repository: try again")
    }
  }

  /// Swaps the head for a prune. Afterwards, unreferenced objects below the new generation can be deleted.
  package func replaceVersions(_ versions: [RepositoryHead.Version], retired: [RepositoryHead.Retired])
    async throws
    -> Catalog
  {
    try await repository.swap(
      to: head.keeping(versions, retired: retired, token: .random(in: 0 ... .max)), from: self)
  }
}
