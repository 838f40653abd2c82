public import StreamDiffCore

/// The result of a pull, or of its dry run.
public struct PullResult: Sendable {
  public struct Change: Sendable {
    /// Path of a file or link, or key of a line.
    public let path: [UInt8]
    public let isDeletion: Bool

    package init(path: [UInt8], isDeletion: Bool) {
      self.path = path
      self.isDeletion = isDeletion
    }
  }

  public package(set) var summary: TransferSummary
  /// Number of deleted files and links, or lines.
  public package(set) var deleted: Int
  /// How many of the deleted files and links have a new name.
  package var renamed = 0
  /// Number of files and links that stay in a directory although the keyspace lacks them.
  public internal(set) var kept: Int = 0
  /// Those of them that an earlier pull may have written, because no record of the directory exists. `deletesOtherFiles`
  /// deletes them. After a pull that deletes nothing (`.none`), later ones keep them without listing them.
  public internal(set) var unknownFiles: [[UInt8]] = []
  public internal(set) var skipped: [SkippedEntry] = []
  public internal(set) var skippedCount = 0
  /// Whether `skipped` lists files, which a later pull may be able to write. Skipped keys of a store stay unsupported.
  package internal(set) var hasSkippedFiles = false
  public package(set) var isDryRun = false
  /// Planned changes; only in a dry run.
  public package(set) var changes: [Change] = []
  /// Why the pull would stop before its first change; only in a dry run.
  public package(set) var refusal: ClientFailure?

  /// How many patches the pull applied; 0 if it compared everything.
  public package(set) var patches = 0
  /// Why the pull compared although the server had sent patches.
  public internal(set) var patchFailure: String?
  /// Why the pull fetched a megabyte or more of an update by comparison.
  public internal(set) var patchFallback: String?

  /// The version that the pull read; `nil` if the keyspace has no versions.
  public package(set) var version: UInt64?
  /// The keyspace's root, without excluded paths.
  package var servedRoot: Digest?
  /// See `PullSummary.scannedRoot`.
  var scannedRoot: Digest?
  package var isArchive = false
  /// What the `PullLayout` has made of the content.
  package var layoutResult: (any Sendable)?
  /// The state of the content that the pull read.
  public package(set) var pushState = PushState.unknown

  /// Whether a directory push was running or had been interrupted, so that the files may be from two versions.
  public var hasUnfinishedPush: Bool { pushState.isUnfinished }

  /// Whether every entry arrived. If not, `skipped` or `refusal` gives the reason.
  public var isComplete: Bool { skippedCount == 0 && refusal == nil }

  func keeping(_ files: KeptSummary) -> PullResult {
    var result = self
    result.kept = files.count
    result.unknownFiles = files.unknown
    return result
  }

  /// Adds what the server's hello says about the content that a pull into files has read.
  func described(by server: Hello?) -> PullResult {
    var result = self
    result.version = server?.servedVersion
    result.servedRoot = server?.root
    result.pushState = server?.pushState ?? .unknown
    result.summary.deadlinesNotCarried = server?.deadlines?.count ?? 0
    return result
  }
}

extension PullResult {
  /// The result for a tree that had all files already.
  package init(ofFiles count: Int, bytes: UInt64, root: Digest) {
    let summary = TransferSummary(
      mode: .merkle, entriesTotal: count, entriesChanged: 0, conflicts: 0, bytesLogical: bytes, root: root,
      countsFiles: true)
    self.init(summary: summary, deleted: 0, pushState: .finished)
  }
}
