import StreamDiffCore
import StreamDiffFiles

/// Writes the layers and the patch that lead one keyspace from the latest version to the next.
struct KeyspaceUpdate: Sendable {
  let name: KeyspaceName
  let kind: KeyspaceKind
  /// Patches and merges read the previous and the new content from these where they can, instead of from the storage.
  var localCopies: [LocalCopy] = []
  var stage: StageMeter = StageMeter()
  /// See `ObjectCodec.Effort.release`.
  var isRelease: Bool = false
  private let previous: RepositoryManifest.Keyspace?
  private let catalog: Catalog
  private let cache: ContentCache

  /// - Parameter previous: the keyspace in the latest version; `nil` builds on nothing.
  init(
    of name: KeyspaceName, _ kind: KeyspaceKind, after previous: RepositoryManifest.Keyspace?,
    in catalog: Catalog, cache: ContentCache
  ) {
    self.name = name
    self.kind = kind
    self.previous = previous?.kind == kind ? previous : nil
    self.catalog = catalog
    self.cache = cache
  }

  var layerCount: Int { previous?.layers.count ?? 0 }

  /// How many of the previous layers the next version should keep.
  func keptLayers(liveBytes: Int) -> Int {
    MergePolicy.keptLayers(of: previous?.layers.map(\.plainBytes) ?? [], liveBytes: liveBytes)
  }

  func content(layers count: Int) async throws -> RepositoryContent {
    guard let previous else { return RepositoryContent(emptyOf: kind) }
    return try await cache.content(of: previous, layers: count, in: catalog)
  }

  /// Lets a session write layers over `base`.
  func write<Report>(
    over base: RepositoryContent, uploader: ObjectUploader, _ session: (LayerSink) async throws -> Report
  ) async throws -> (content: RepositoryContent, report: Report) {
    let sink = LayerSink(over: base, in: catalog, uploader: uploader, isRelease: isRelease)
    let report: Report
    do { report = try await session(sink) } catch { throw sink.failure ?? error }
    let content = sink.sealed
    if content.layers != base.layers { cache.add(content, of: name) }
    return (content, report)
  }

  /// The manifest's entry for the new content. It writes a patch if `patches` is set and one pays.
  func entry(for content: RepositoryContent, patches: Bool, uploader: ObjectUploader) async throws
    -> RepositoryManifest.Keyspace
  {
    var entry = RepositoryManifest.Keyspace(name: name, kind: kind, position: content.position)
    entry.layers = content.layers
    entry.isArchive = try await FileThreads.run { () throws in
      try kind == .directory && content.hasTopRecord()
    }
    if patches, let previous, let patch = try await patch(from: previous, to: content, uploader: uploader) {
      entry.patches = PatchPolicy.chain(
        previous.patches + [patch], layerBytes: entry.layers.reduce(0) { $0 + $1.storedBytes })
    }
    return entry
  }

  /// Adds a patch from the previous content to an entry that another update has written.
  func addingPatch(
    to entry: RepositoryManifest.Keyspace, for content: RepositoryContent, uploader: ObjectUploader
  )
    async throws -> RepositoryManifest.Keyspace
  {
    guard let previous, previous.position.root != entry.position.root,
      let patch = try await patch(from: previous, to: content, uploader: uploader)
    else { return entry }
    var entry = entry
    entry.patches.append(patch)
    return entry
  }

  /// Merges the previous version's layers below those that `entry` adds, if that is due. It reads the previous content,
  /// since the source of a push may lack entries that the keyspace keeps.
  func mergingEarlierLayers(of entry: RepositoryManifest.Keyspace, uploader: ObjectUploader, pool: ReadPool)
    async throws -> RepositoryManifest.Keyspace
  {
    guard let previous else { return entry }
    let kept = keptLayers(liveBytes: previous.position.bytes)
    guard kept < layerCount else { return entry }
    stage.begin(.mergingLayers)
    let earlier = try await content(layers: layerCount).reading(from: localCopies)
    let merged = try await copy(earlier, overLayers: kept, uploader: uploader, pool: pool)
    var entry = entry
    entry.layers.replaceSubrange(..<layerCount, with: merged.layers)
    try await uploader.flush()
    // This checks the root of the layers as the manifest will list them.
    cache.add(try await catalog.content(of: entry, reusing: merged), of: name)
    return entry
  }

  /// Writes the layer that turns the lowest layers into other content of this repository.
  func copy(_ source: RepositoryContent, overLayers kept: Int, uploader: ObjectUploader, pool: ReadPool)
    async throws -> RepositoryContent
  {
    var session = SenderOptions(keyspace: name, kind: kind)
    session.rules = .unguarded
    // The hint only joins requests. A read that fails reports the same error.
    session.onPlan = { _, operations in
      try? source.expect(operations.filter { $0.change != .delete }.map(\.key))
    }
    return try await write(over: content(layers: kept), uploader: uploader) {
      try await SyncSession.copy(source, to: $0, options: session, pool: pool)
    }.content
  }

  private func patch(
    from previous: RepositoryManifest.Keyspace, to content: RepositoryContent, uploader: ObjectUploader
  ) async throws -> RepositoryManifest.Patch? {
    let written = content.layers.filter { !previous.layers.contains($0) }
    guard
      PatchPolicy.isWorthComparing(
        kind, from: previous.position, to: content.position,
        writtenBytes: written.reduce(0) { $0 + $1.plainBytes })
    else { return nil }
    let base = try await self.content(layers: layerCount).reading(from: localCopies)
    let content = content.reading(from: localCopies)
    // The encoder may read the new values back from the storage.
    try await uploader.flush()
    let layerBytes = written.reduce(0) { $0 + $1.storedBytes }
    let patch = try await withTaskCancellationHandler {
      try await FileThreads.run { () throws in
        try PatchPolicy.encode(from: base, to: content, layerBytes: layerBytes, stage: stage)
      }
    } onCancel: {
      base.cancelReads()
      content.cancelReads()
    }
    stage.begin(.uploading, of: UInt64(patch?.byteCount ?? 0))
    guard let patch else { return nil }
    return try await catalog.writePatch(patch, uploader: uploader)
  }
}
