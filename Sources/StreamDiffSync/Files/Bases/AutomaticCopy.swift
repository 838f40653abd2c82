import Glibc
import StreamDiffCore

/// The `KeptBase` that `publish` keeps without a flag, as `CopyPolicy` decides.
///
/// These copies have a directory of their own, so they never displace one from `--keep-base`. A failure only costs the next
/// patch, so none is reported. Functions that are not `async` block.
struct AutomaticCopy: Sendable {
  /// The new bytes that a comparison has found in the file at a path; 0 for a file without an older version.
  typealias Comparison = @Sendable ([UInt8]) -> UInt64

  private static let folder: String = "published"
  private static let maximumMarks: Int = 256

  let kept: KeptBase
  private let cache: String
  private let name: Digest
  private let keyspace: Digest

  /// Creates nothing.
  /// - Parameter keyspace: see `CopySummary.keyspace`.
  init(in cache: String, named name: Digest, keyspace: Digest) {
    kept = KeptBase(in: cache, folder: Self.folder, named: name)
    self.cache = cache
    self.name = name
    self.keyspace = keyspace
  }

  /// The copy for one channel: its own if it has or needs one, and otherwise this shared one.
  func serving(_ channel: VersionTag?, needsOwn: Bool = false) -> AutomaticCopy {
    guard let channel else { return self }
    let own = AutomaticCopy(
      in: cache, named: SHA256.digest(name.bytes + Array(channel.description.utf8)), keyspace: keyspace)
    return needsOwn || PathText.exists(own.kept.path) ? own : self
  }

  /// Prefers any copy of the plan's base to this one. Such a copy may be from another address of the same group.
  /// - Returns: `nil` unless there is a copy, and it pays as the base of a patch to `source`.
  func content(asBaseOf source: DirectoryContent, replacing baseline: Baseline, meter: ScanMeter) -> (
    any SyncSource
  )? {
    let exact = PushPlan(source: source.tree.root, baseline: baseline).base.flatMap { root in
      ([kept] + kept.neighbors()).first { $0.summary?.root == root }
    }
    let copy = exact ?? kept
    guard let summary = copy.summary, summary.root != source.tree.root,
      CopyPolicy.isWorthUsing(
        entries: source.entries.count, changedBytes: source.buckets.changedBytes(since: summary),
        isNewest: exact != nil && baseline.isNewest)
    else { return nil }
    return copy.content(asBaseOf: source, checksWholeFiles: false, meter: meter)
  }

  /// Brings the copy up to date, if that pays and fits.
  /// - Parameter comparison: `nil` if the push had a patch.
  /// - Returns: `nil` if no copy is left, or another process is writing it.
  func update(to source: DirectorySource, after comparison: Comparison?) async -> KeptBase.Report? {
    let content = source.content
    if let comparison, await FileThreads.run({ postpones(content, after: comparison) }) { return nil }
    let (former, files) = await FileThreads.run { (kept.summary, content.buckets) }
    let isFirst = await FileThreads.run { !PathText.exists("\(cache)/\(Self.folder)") }
    guard let diskBytes = await FileThreads.run({ reserveSpace(for: content) }) else { return nil }
    var report = KeptBase.Report(
      path: kept.path, bytes: content.fileBytes, isAutomatic: true, isFirst: isFirst)
    if let former, former.isComplete, former.diskBytes <= diskBytes {
      let changedBytes = files.changedBytes(since: former)
      guard former.root != content.tree.root,
        CopyPolicy.isWorthUpdating(entries: content.entries.count, changedBytes: changedBytes)
      else {
        await FileThreads.run { kept.markUsed() }
        return report
      }
    }
    let written = try? await kept.update(
      to: source, mayEdit: comparison == nil, meter: ScanMeter(), lockTimeout: .zero
    ) { isComplete in
      CopySummary(
        keyspace: keyspace, root: content.tree.root, diskBytes: diskBytes, files: isComplete ? files : nil)
    }
    // Another publisher may have taken the same space meanwhile.
    guard let written, await FileThreads.run({ reserveSpace(for: content) }) != nil else { return nil }
    report.bytes = written.bytes
    return report
  }

  /// The copies of this keyspace for all channels and addresses, and those whose keyspace is unknown.
  var related: [KeptBase] {
    [kept] + kept.neighbors().filter { ($0.summary?.keyspace ?? keyspace) == keyspace }
  }

  /// Whether a first copy waits for a change that needs it.
  private func postpones(_ content: DirectoryContent, after comparison: Comparison) -> Bool {
    let lightlyEdited = content.entries.reduce(UInt64(0)) { total, entry in
      let size = entry.file?.size ?? 0
      let isLight = CopyPolicy.isLightEdit(ofFileOf: size, changed: comparison(entry.path))
      return isLight ? total + size : total
    }
    guard !CopyPolicy.isWorthBeginning(bytes: content.fileBytes, lightlyEdited: lightlyEdited),
      !PathText.exists(kept.path)
    else { return false }
    // This leaves the mark of a CI job.
    _ = isCacheLasting()
    return true
  }

  /// Evicts other copies until this one fits. If it cannot fit or does not pay, it is removed instead.
  /// - Returns: the disk space that it may take.
  private func reserveSpace(for content: DirectoryContent) -> UInt64? {
    var volume = statvfs()
    guard isCacheLasting(), PrivateDirectory.create(cache), statvfs(PathText.cString(cache), &volume) == 0
    else {
      return nil
    }
    kept.pruneIdle()
    let others = kept.neighbors()
    let sizes = others.map(\.diskBytes)
    let block = max(1, UInt64(volume.f_frsize))
    let budget = CopyPolicy.budget(
      freeBytes: UInt64(volume.f_bavail) * block, copiedBytes: sizes.reduce(kept.diskBytes, +))
    let needed = KeptBase.diskBytes(of: content, inBlocksOf: block)
    let stays =
      needed <= budget && CopyPolicy.isWorthKeeping(entries: content.entries.count, bytes: content.fileBytes)
    let survivors = CopyPolicy.survivors(of: sizes, within: stays ? budget - needed : budget)
    for other in others.dropFirst(survivors) { other.remove() }
    if !stays { kept.remove() }
    return stays ? needed : nil
  }

  /// The cache of a CI job has to show that it outlives the job: the first publication only leaves a mark there.
  private func isCacheLasting() -> Bool {
    guard CopyPolicy.isDisposable(ci: getenv("CI").map { String(cString: $0) }) else { return true }
    let marks = PrivateDirectory(cache, suffix: ".published")
    if PathText.exists(kept.path) || marks.read(keyspace, limit: 0) != nil { return true }
    try? marks.write([], as: keyspace, isDurable: false)
    marks.prune(keepingFiles: Self.maximumMarks, bytes: .max)
    return false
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
