import Glibc
import StreamDiffCore

/// What a publisher keeps of one keyspace of one destination, as the bases of its next patches: copies, and the record of its
/// last source.
///
/// All channels share one `KeptBase`, until one of them needs its own. Equal files of two copies are hard links. A release
/// finds a copy by its root, whichever policy or address has left it. Functions that are not `async` block.
struct BaseStore: Sendable {
  /// Each policy has its own folder, so an automatic copy never displaces one that the user has asked for.
  enum Policy: String {
    /// `--keep-base` always copies, and reports a failure.
    case asked = "bases"
    /// `publish` copies as `CopyPolicy` decides. A failure only costs the next patch, so none is reported.
    case automatic = "published"
  }

  /// The new bytes that a comparison has found in the file at a path; 0 for a file without an older version.
  typealias Comparison = @Sendable ([UInt8]) -> UInt64

  private static let maximumRecords: Int = 256
  private static let maximumRecordBytes: Int = 2 << 20
  /// The bytes of `keyspace` with which the name of a channel's own copy from `--keep-base` begins.
  private static let prefixBytes: Int = 16

  private let cache: String
  private var name: Digest
  /// See `CopySummary.keyspace`. It also names the record that holds the `name` of the latest push to any destination.
  private let keyspace: Digest
  private let records: PrivateDirectory

  /// Creates nothing.
  init(in cache: String, for keyspace: KeyspaceName, at destination: String) {
    self.cache = cache
    name = SHA256.digest(PathText.bytes("\(geteuid())\0\(destination)\0\(keyspace)"))
    self.keyspace = SHA256.digest(PathText.bytes("\(geteuid())\0\(keyspace)"))
    records = PrivateDirectory(cache, suffix: ".source")
  }

  // MARK: The last source

  var lastSource: SourceRecord? {
    records.read(name, limit: Self.maximumRecordBytes).flatMap { SourceRecord(decoding: $0) }
  }

  /// The store of the latest push, if that went to another destination. It may be another address of the same group.
  var ofOtherAddress: BaseStore? {
    var reader = LittleEndianReader(records.read(keyspace, limit: Digest.byteCount) ?? [])
    guard let latest = reader.digest(), latest != name else { return nil }
    var other = self
    other.name = latest
    return other
  }

  func save(lastSource record: SourceRecord?) {
    guard let record else {
      unlink(PathText.cString(records.path(of: name)))
      return
    }
    try? records.write(record.encode(), as: name, isDurable: false)
    try? records.write(name.bytes, as: keyspace, isDurable: false)
    records.prune(keepingFiles: Self.maximumRecords, bytes: .max)
  }

  // MARK: Copies

  /// The copy for one channel: its own if it has or needs one, and otherwise the shared one.
  func copy(_ policy: Policy, for channel: VersionTag? = nil, needsOwn: Bool = false) -> KeptBase {
    let shared = KeptBase(in: cache, folder: policy.rawValue, named: name)
    guard let channel else { return shared }
    var ownName = SHA256.digest(name.bytes + Array(channel.description.utf8))
    if policy == .asked {
      // `allCopies` must find this copy even if a crash has destroyed its summary.
      let bytes = Array(keyspace.bytes.prefix(Self.prefixBytes) + ownName.bytes.dropFirst(Self.prefixBytes))
      ownName = Digest(copying: bytes.span.bytes)
    }
    let own = KeptBase(in: cache, folder: policy.rawValue, named: ownName)
    return needsOwn || PathText.exists(own.path) ? own : shared
  }

  /// Any copy of this content. It may be from another address of the same group.
  func copy(_ policy: Policy, holding root: Digest?) -> KeptBase? {
    guard let root else { return nil }
    let shared = copy(policy)
    return ([shared] + shared.neighbors()).first { $0.summary?.root == root }
  }

  /// The copy that takes the source of a finished push.
  func nextCopy(_ policy: Policy, for channel: VersionTag?, replacing baseline: Baseline?, sentBytes: UInt64)
    -> KeptBase
  {
    guard let baseline else { return copy(policy, for: channel) }
    let shared = copy(policy)
    let needsOwn = CopyPolicy.needsOwnCopy(baseline, shared: shared.summary, sentBytes: sentBytes)
    let usual = copy(policy, for: channel, needsOwn: needsOwn)
    let own = copy(policy, for: channel, needsOwn: true)
    return [usual, own, shared].first { !CopyPolicy.spares($0.summary, baseline, sentBytes: sentBytes) }
      ?? own
  }

  /// Why the automatic copies cannot serve a release as they should; `nil` if nothing is known against them.
  func problem(for channel: VersionTag?, replacing baseline: Baseline) -> String? {
    for path in [cache, "\(cache)/\(Policy.automatic.rawValue)"] {
      guard let status = PathText.status(path), status.st_uid != geteuid(),
        path != cache || status.st_mode & 0o002 == 0
      else { continue }
      return
        "the cache \(PathText.display(path)) belongs to \(UserName.of(status.st_uid)), so it gave no patch: restore it as "
        + "the user that publishes, or set STREAMDIFF_CACHE_DIR"
    }
    guard let version = baseline.version,
      [Policy.automatic, .asked].allSatisfy({ copy($0, holding: version.root) == nil }),
      let summary = copy(.automatic, for: channel).summary, CopyPolicy.isStale(summary, baseline)
    else { return nil }
    return
      "the cache is older than \(version.name), so the release sent more than a patch would: in CI, save the cache after "
      + "every job, under a new key"
  }

  /// The copies of this keyspace for all channels and addresses, and the automatic ones whose keyspace is unknown.
  var allCopies: [KeptBase] {
    let (asked, automatic) = (copy(.asked), copy(.automatic))
    let prefix = keyspace.bytes.prefix(Self.prefixBytes)
    return [asked, automatic]
      + asked.neighbors().filter { $0.name.bytes.starts(with: prefix) || $0.summary?.keyspace == keyspace }
      + automatic.neighbors().filter { ($0.summary?.keyspace ?? keyspace) == keyspace }
  }

  /// Makes a copy equal to `source`. See `KeptBase.update`.
  func write(
    _ source: DirectorySource, to kept: KeptBase, early: UnnamedCopies? = nil, mayEdit: Bool,
    meter: ScanMeter,
    lockTimeout: Duration = .seconds(60)
  ) async throws -> (bytes: UInt64, missing: [[UInt8]]) {
    let content = source.content
    let (files, size) = await FileThreads.run { (content.buckets, diskBytes(of: content)) }
    let siblings = await FileThreads.run {
      allCopies.filter { $0.path != kept.path && PathText.exists($0.path) }
    }
    return try await kept.update(
      to: source, beside: siblings, early: early, mayEdit: mayEdit, meter: meter, lockTimeout: lockTimeout
    ) {
      isComplete in
      CopySummary(
        keyspace: keyspace, root: content.tree.root, diskBytes: size, files: isComplete ? files : nil)
    }
  }

  private func diskBytes(of content: DirectoryContent) -> UInt64 {
    var volume = statvfs()
    let block = statvfs(PathText.cString(cache), &volume) == 0 ? UInt64(volume.f_frsize) : 0
    return KeptBase.diskBytes(of: content, inBlocksOf: block == 0 ? 4096 : block)
  }

  // MARK: Automatic copies

  /// - Returns: `nil` unless an automatic copy pays as the base of a patch to `source`, and no other is a better one.
  func automaticBase(
    for source: DirectoryContent, on channel: VersionTag?, replacing baseline: Baseline, meter: ScanMeter
  )
    -> (any SyncSource)?
  {
    let best = PushPlan.base(after: baseline)
    let exact = copy(.automatic, holding: best)
    guard exact != nil || copy(.asked, holding: best) == nil else { return nil }
    let kept = exact ?? copy(.automatic, for: channel)
    guard let summary = kept.summary, summary.root != source.tree.root,
      CopyPolicy.isWorthUsing(
        entries: source.entries.count, changedBytes: source.buckets.changedBytes(since: summary),
        isNewest: exact != nil && baseline.isNewest)
    else { return nil }
    return kept.content(asBaseOf: source, readsFiles: false, meter: meter)
  }

  /// Where a release may copy its files before it has read them.
  /// - Returns: `nil` unless the keyspace has no copy, and this one will pay and fit.
  func directoryForEarlyCopy(of found: [FoundEntry]) -> String? {
    let bytes: UInt64 = found.reduce(0) { $0 + $1.bytes }
    var volume = statvfs()
    guard bytes >= CopyPolicy.leastEarlyBytes, CopyPolicy.isWorthKeeping(entries: found.count, bytes: bytes),
      fileSizeLimit == .max, !allCopies.contains(where: { PathText.exists($0.path) }),
      PrivateDirectory.create(cache),
      statvfs(PathText.cString(cache), &volume) == 0
    else { return nil }
    return bytes
      <= CopyPolicy.budget(freeBytes: UInt64(volume.f_bavail) * UInt64(volume.f_frsize), copiedBytes: 0)
      ? cache : nil
  }

  /// Brings an automatic copy up to date, if that pays and fits.
  /// - Parameter comparison: `nil` if the push had a patch.
  /// - Returns: `nil` if no copy is left, or another process is writing it.
  func update(
    _ kept: KeptBase, to source: DirectorySource, early: UnnamedCopies?, after comparison: Comparison?
  ) async -> KeptBase.Report? {
    let content = source.content
    if let comparison, await FileThreads.run({ postpones(kept, content, after: comparison) }) { return nil }
    let former = await FileThreads.run { kept.summary }
    let isFirst = await FileThreads.run { !PathText.exists("\(cache)/\(Policy.automatic.rawValue)") }
    let diskBytes = await FileThreads.run { reserveSpace(for: content, in: kept, taken: early?.bytes ?? 0) }
    guard let diskBytes else { return nil }
    var report = KeptBase.Report(
      path: kept.path, bytes: content.fileBytes, isAutomatic: true, isFirst: isFirst)
    if let former, former.isComplete, former.diskBytes <= diskBytes {
      let changedBytes = await FileThreads.run { content.buckets.changedBytes(since: former) }
      guard former.root != content.tree.root,
        CopyPolicy.isWorthUpdating(entries: content.entries.count, changedBytes: changedBytes)
      else {
        await FileThreads.run { kept.markUsed() }
        return report
      }
    }
    let written = try? await write(
      source, to: kept, early: early, mayEdit: comparison == nil, meter: ScanMeter(), lockTimeout: .zero)
    // Another publisher may have taken the same space meanwhile.
    guard let written, await FileThreads.run({ reserveSpace(for: content, in: kept) }) != nil else {
      return nil
    }
    report.bytes = written.bytes
    return report
  }

  /// Whether a first copy waits for a change that needs it.
  private func postpones(_ kept: KeptBase, _ content: DirectoryContent, after comparison: Comparison) -> Bool
  {
    let lightlyEdited = content.entries.reduce(UInt64(0)) { total, entry in
      let size = entry.file?.size ?? 0
      let isLight = CopyPolicy.isLightEdit(ofFileOf: size, changed: comparison(entry.path))
      return isLight ? total + size : total
    }
    return !CopyPolicy.isWorthBeginning(bytes: content.fileBytes, lightlyEdited: lightlyEdited)
      && !PathText.exists(kept.path)
  }

  /// Evicts other copies until this one fits. If it cannot fit or does not pay, it is removed instead.
  /// - Parameter taken: the disk space of its files that have no names yet.
  /// - Returns: the disk space that it may take.
  private func reserveSpace(for content: DirectoryContent, in kept: KeptBase, taken: UInt64 = 0) -> UInt64? {
    var volume = statvfs()
    guard PrivateDirectory.create(cache),
      statvfs(PathText.cString(cache), &volume) == 0
    else {
      return nil
    }
    kept.pruneIdle()
    let others = kept.neighbors()
    let sizes = others.map(\.diskBytes)
    let block = max(1, UInt64(volume.f_frsize))
    let budget = CopyPolicy.budget(
      freeBytes: UInt64(volume.f_bavail) * block, copiedBytes: sizes.reduce(kept.diskBytes + taken, +))
    let needed = diskBytes(of: content)
    let stays =
      needed <= budget && CopyPolicy.isWorthKeeping(entries: content.entries.count, bytes: content.fileBytes)
    let survivors = CopyPolicy.survivors(of: sizes, within: stays ? budget - needed : budget)
    for other in others.dropFirst(survivors) { other.remove() }
    if !stays { kept.remove() }
    return stays ? needed : nil
  }
}

extension DirectoryContent {
  fileprivate var buckets: CopySummary.Buckets {
    var buckets = CopySummary.Buckets()
    for entry in entries {
      guard let file = entry.file else { continue }
      buckets.add(file: entry.path, size: file.size, pieces: file.pieces.map(\.digest))
    }
    return buckets
  }
}
