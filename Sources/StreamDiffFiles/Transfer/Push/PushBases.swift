import Glibc
import StreamDiffCore

/// Finds the base for the patch of a push, and leaves one for the next push.
///
/// The candidates are `PushOptions.base`, then the copies of a `BaseStore`, then a `FormerSource`. Only the first one warns
/// if it fails.
///
/// `--base` is always used, and a copy from `--keep-base` unless deltas are off. The base of a directory may differ
/// from the keyspace in some files, but that of a plain keyspace must match exactly.
struct PushBases: Sendable {
  /// What a scan of the source has led to.
  struct Choice: Sendable {
    var base: Result<PushBase, Fallback> = .failure(.noKnownBase)
    /// See `ChangeList.hasOwnLayout`.
    fileprivate(set) var hasOwnLayout: Bool = false
    fileprivate var store: BaseStore?
    /// The source's path without symbolic links, as of its scan.
    fileprivate var path: String?

    /// The large files of the last push.
    fileprivate(set) var former: [[UInt8]] = []
  }

  let keyspace: KeyspaceName
  let options: PushOptions
  let exclusions: Exclusions
  let observer: any TransferObserver
  let client: any PushClient
  /// The channel of a release, and its version; `nil` for any other push.
  let channel: VersionTag?
  let baseline: Baseline?

  // MARK: Before the push

  /// Begins the copy of a keyspace's first release. A later release has machines to wait for, and an earlier copy to read.
  func begin(
    _ copy: EarlyCopy, of found: [FoundEntry], in location: TreeLocation, for release: PendingRelease
  ) {
    guard options.baseKeeping == .automatic, !options.isDryRun else { return }
    copy.begin(copying: found, in: location) {
      guard let baseline = try? await release.baseline(), !baseline.hasVersion else { return nil }
      return await FileThreads.run {
        let cache = options.cacheDirectory(
          outside: location.file == nil ? location.path : nil, excluding: .none)
        return cache.flatMap {
          BaseStore(in: $0, for: keyspace, at: client.destination).directoryForEarlyCopy(of: found)
        }
      }
    }
  }

  /// - Parameter early: the session that may have begun during the scan.
  func choose(for local: LocalSource, as format: SourceFormat, beside early: EarlyPush?) async throws
    -> Choice
  {
    var choice = Choice()
    if case .directory(let source) = local {
      choice = await FileThreads.run {
        let store = store(for: source)
        if options.baseKeeping == .never { store.map(removeCopies) }
        return Choice(
          hasOwnLayout: true, store: store, path: source.location.resolvedPath,
          former: store?.lastSource?.largeFiles.map(\.path) ?? [])
      }
    }
    if let path = options.base {
      try await scanBase(at: path, for: local, as: format, into: &choice)
      return choice
    }
    if early?.hasFoundEmptyKeyspace != true, let copy = try await automaticBase(for: local, choice) {
      choice.base = .success(
        PushBase(.success(copy), isFiltered: isFiltered, isUnproven: true, of: client) { _ in })
      return choice
    }
    do {
      let content = try await rememberedBase(for: local, as: format, choice, beside: early)
      choice.base = .success(
        PushBase(.success(content), isFiltered: isFiltered, of: client) { _ in })
    } catch {
      try Task.checkCancellation()
      choice.base = .failure(error as? Fallback ?? .baseGone)
    }
    return choice
  }

  /// Whether the keyspace may keep paths that the scan of a base leaves out.
  private var isFiltered: Bool { !exclusions.isEmpty && !options.deletesExcluded }

  private func store(for source: DirectorySource) -> BaseStore? {
    let directory = options.cacheDirectory(
      outside: source.location.file == nil ? source.location.path : nil, excluding: exclusions)
    return directory.map { BaseStore(in: $0, for: keyspace, at: client.destination) }
  }

  /// The user may be withdrawing a secret, and must know of a copy that stays. Blocks.
  private func removeCopies(in store: BaseStore) {
    for copy in store.allCopies {
      copy.remove()
      guard PathText.exists(copy.path) else { continue }
      observer.warn("--no-keep-base could not remove \(PathText.display(copy.path)): delete it yourself")
    }
  }

  /// Reads the base as the source was read. A base that cannot be read only costs the patch.
  private func scanBase(
    at path: String, for local: LocalSource, as format: SourceFormat, into choice: inout Choice
  ) async throws {
    let content: Result<any SyncSource, Fallback>
    do {
      guard !path.isEmpty else { throw ClientFailure(.failed, "its path is empty") }
      var fileName: [UInt8]?
      if case .directory(let directory) = local { fileName = directory.location.file?.name }
      if let predecessor = try await predecessor(at: path, of: fileName) {
        content = .success(predecessor)
      } else {
        let base = try await scan(path, named: fileName, kind: local.kind, as: format)
        if case .export = base { choice.hasOwnLayout = false }
        content = .success(base.content)
      }
    } catch {
      try Task.checkCancellation()
      content = .failure(.baseUnreadable(ClientFailure(error).detail))
    }
    let base = PushBase(content, isFiltered: isFiltered, of: client) {
      [observer, fallback = client.baseFallback] reason in
      observer.warn("--base \(path.isEmpty ? "''" : PathText.display(path)) \(fallback): \(reason)")
    }
    choice.base = .success(base)
  }

  /// Reads the base of a single file under its own name, as `app-1.0.jar` for `app-1.1.jar`.
  /// - Returns: `nil` unless that is the version on a release's channel.
  private func predecessor(at path: String, of fileName: [UInt8]?) async throws -> (any SyncSource)? {
    guard let version = baseline?.version, let fileName,
      fileName != PathText.split(path).name
    else {
      return nil
    }
    let content = try await scan(path, named: nil, kind: .directory, as: .file).content
    return content.tree.root == version.root ? content : nil
  }

  private func scan(_ path: String, named fileName: [UInt8]?, kind: KeyspaceKind, as format: SourceFormat)
    async throws -> LocalSource
  {
    let opened = try await OpenedSource.open(
      .path(path), as: format, fileName: fileName, copying: options.copiedLinks(for: client))
    switch (opened, kind) {
    case (.lines, .directory): throw ClientFailure(.failed, "it is a file, and the source is a directory")
    case (.tree, .plain): throw ClientFailure(.failed, "it is a directory, and the source is not")
    default: break
    }
    return try await LocalSource.scan(
      opened, keyspace: options.exportedKeyspace ?? keyspace, as: format, excluding: exclusions,
      cache: options.cache, isComplete: true, isBase: true, observer: observer)
  }

  private func automaticBase(for local: LocalSource, _ choice: Choice) async throws -> (any SyncSource)? {
    guard options.settings.delta != .never, case .directory(let source) = local, let store = choice.store,
      let baseline
    else { return nil }
    let meter = ScanMeter()
    return try await observer.show(.scan(meter, as: .readingBase)) {
      await FileThreads.run {
        store.automaticBase(
          for: source.content, on: channel, replacing: baseline, meter: meter)
      }
    }
  }

  private func rememberedBase(
    for local: LocalSource, as format: SourceFormat, _ choice: Choice, beside early: EarlyPush?
  ) async throws -> any SyncSource {
    guard options.settings.delta != .never else { throw Fallback.deltaNever }
    guard case .directory(let source) = local else { throw Fallback.notFiles }
    guard let store = choice.store, early?.hasFoundEmptyKeyspace != true else { throw Fallback.noKnownBase }
    if client.sendsPatches, let other = await FileThreads.run({ store.ofOtherAddress }),
      let base = try? await base(
        in: other, of: source, as: format, choice, beside: early, confirming: isKeyspaceRoot)
    {
      return base
    }
    return try await base(in: store, of: source, as: format, choice, beside: early) { _ in true }
  }

  private func isKeyspaceRoot(_ root: Digest) async throws -> Bool {
    try await client.greeting(for: keyspace, kind: .directory)?.root == root
  }

  /// - Parameter isCurrent: tells whether a base with this root is worth using. It is called only if that would pay.
  private func base(
    in store: BaseStore, of source: DirectorySource, as format: SourceFormat, _ choice: Choice,
    beside early: EarlyPush?,
    confirming isCurrent: (Digest) async throws -> Bool
  ) async throws -> any SyncSource {
    let check = ScanMeter()
    let best = PushPlan.base(after: baseline)
    let (kept, record) = try await observer.show(.scan(check, as: .readingBase)) {
      await FileThreads.run {
        let copy = store.copy(.asked, holding: best) ?? store.copy(.asked, for: channel)
        return (copy.content(asBaseOf: source.content, meter: check), store.lastSource)
      }
    }
    if let kept, kept.tree.root != source.tree.root || client.sendsPatches,
      try await isCurrent(kept.tree.root)
    {
      return kept
    }
    guard let record, record.root != source.tree.root else { throw Fallback.noKnownBase }
    var cache = ScanCache(directory: options.cache.directory)
    cache.secrets = options.cache.secrets
    let scan = ScanOptions(
      exclusions: exclusions, isArchive: format == .archive, cache: cache)
    let former = FormerSource(record: record, options: scan)
    guard record.path != choice.path.map(PathText.bytes) else {
      guard client.sendsPatches else { throw Fallback.baseOverwritten }
      let staying = try await FileThreads.run { () throws in try former.stayingFiles(of: source) }
      guard try await isCurrent(record.root) else { throw Fallback.noKnownBase }
      return staying
    }
    let location = try await former.location(asBaseOf: source)
    // The keyspace may have been dropped. An early push may be filling it again.
    let isEmpty = try? await client.acceptsEarlyPush?(keyspace)
    guard isEmpty != true, early?.hasFoundEmptyKeyspace != true, try await isCurrent(record.root) else {
      throw Fallback.noKnownBase
    }
    let meter = ScanMeter()
    return try await observer.show(.scan(meter, as: .readingBase)) {
      try await DirectorySource.scan(location, scan, meter: meter)
    }
  }

  // MARK: After the push

  /// Records the source of a complete push, and renews or removes its copy. A failure only costs the next patch.
  func remember(_ attempt: PushAttempt, _ choice: Choice, early: EarlyCopy, in result: inout PushResult)
    async throws
  {
    guard case .directory(let source) = attempt.local else { return }
    let isPatched = result.isPatched && !result.isFallbackLarge && attempt.options.base?.isRough != true
    guard let store = choice.store else {
      if options.keepsBase {
        observer.warn("--keep-base keeps no copy: \(PushOptions.unusableCache(for: source.location.path))")
      }
      return
    }
    let isOutdated = !options.keepsBase && result.summary.entriesChanged > 0
    let sentBytes = result.summary.bytesSent
    if let baseline, options.baseKeeping == .automatic, options.base == nil,
      sentBytes >= Fallback.notableBytes,
      result.summary.mode != .full,
      let problem = await FileThreads.run({ store.problem(for: channel, replacing: baseline) })
    {
      observer.warn(problem)
    }
    await FileThreads.run {
      store.save(lastSource: choice.path.flatMap { SourceRecord(of: source, at: $0) })
      if isOutdated { store.copy(.asked, for: channel).remove() }
      if options.keepsBase { store.copy(.automatic, for: channel).remove() }
      store.copy(.asked).pruneIdle()
    }
    if options.baseKeeping == .automatic, baseline != nil,
      await FileThreads.run({ allowsAutomaticCopy(of: source, in: store) })
    {
      let copy = await FileThreads.run {
        store.nextCopy(.automatic, for: channel, replacing: baseline, sentBytes: sentBytes)
      }
      result.copyUpdate = CopyUpdate(
        store: store, copy: copy, source: source, early: early, plan: isPatched ? nil : attempt.log)
    }
    guard options.keepsBase else { return }
    do {
      let meter = ScanMeter()
      let copy = await FileThreads.run {
        store.nextCopy(.asked, for: channel, replacing: baseline, sentBytes: sentBytes)
      }
      let (bytes, missing) = try await observer.show(.scan(meter, as: .copyingBase)) {
        try await store.write(source, to: copy, mayEdit: isPatched, meter: meter)
      }
      result.keptBase = KeptBase.Report(path: copy.path, bytes: bytes)
      guard let first = missing.first else { return }
      observer.warn(
        "--keep-base has no copy of \(printable(first))\(missing.count > 1 ? " and \(missing.count - 1) more" : ""), "
          + "which changed during the push; the next push compares such files")
    } catch let error as FileError {
      observer.warn("--keep-base keeps no copy: \(error)")
    }
  }

  /// An automatic copy does not double one from `--keep-base`. It stays out of SOURCE, even if the cache is excluded there.
  private func allowsAutomaticCopy(of source: DirectorySource, in store: BaseStore) -> Bool {
    let tree = source.location.file == nil ? source.location.path : nil
    return !PathText.exists(store.copy(.asked, for: channel).path)
      && options.cacheDirectory(outside: tree, excluding: .none) != nil
  }
}

/// Brings the automatic copy of a source up to date after its push.
package struct CopyUpdate: Sendable {
  fileprivate let store: BaseStore
  fileprivate let copy: KeptBase
  fileprivate let source: DirectorySource
  fileprivate let early: EarlyCopy
  /// What the comparison has found; `nil` after a patch.
  fileprivate let plan: PlanSummary?

  package func run() async -> KeptBase.Report? {
    var comparison: BaseStore.Comparison?
    if let plan { comparison = { plan.replacedBytes(of: $0) } }
    return await store.update(copy, to: source, early: early.result(), after: comparison)
  }
}

extension PushOptions {
  var keepsBase: Bool { baseKeeping == .always }

  fileprivate static func unusableCache(for source: String) -> String {
    "the cache directory is off or inside \(source): set STREAMDIFF_CACHE_DIR to another directory, or --exclude it"
  }

  /// - Throws: `.refused` if `keepsBase` cannot work for `source`. A missing source passes, and fails in the push.
  package func checkKeptBase(of source: TransferLocation?) throws(ClientFailure) {
    guard keepsBase else { return }
    guard let source, case .path(let path) = source, format == .file || (try? source.isDirectory()) != false
    else {
      throw ClientFailure(
        .refused,
        "--keep-base needs a directory or --file: keep a copy of other sources, and name it with --base")
    }
    guard source.exists,
      cacheDirectory(outside: format == .file ? nil : path, excluding: try exclusions(for: source)) == nil
    else { return }
    throw ClientFailure(
      .refused, "--keep-base has no directory for its copy, because \(Self.unusableCache(for: path))")
  }

  /// - Parameter tree: the pushed directory; `nil` for a single file.
  /// - Returns: `nil` if the cache is off, or would itself be pushed.
  fileprivate func cacheDirectory(outside tree: String?, excluding exclusions: Exclusions) -> String? {
    guard let tree else { return cache.directory.flatMap(ScanCacheFile.resolve) }
    return ScanCacheFile(of: tree, ScanOptions(exclusions: exclusions, cache: cache))?.directory
  }
}

extension TreeLocation {
  /// The directory or file without symbolic links; `nil` if its path has been switched since it was pinned.
  fileprivate var resolvedPath: String? {
    let resolved = PathText.resolved(shownPath)
    return isSuperseded ? nil : resolved
  }
}
