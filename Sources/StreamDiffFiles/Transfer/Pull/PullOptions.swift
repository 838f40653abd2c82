package import StreamDiffCore

/// The choices of a pull. The defaults are those of `streamdiff pull`.
public struct PullOptions: Sendable {
  /// What happens to entries that only the destination has. In a directory, this concerns only the files that an earlier
  /// pull wrote and that nobody has edited, unless `deletesOtherFiles` is set.
  public var deletions: SyncOptions.Deletions
  /// Makes a directory equal to the keyspace, as `--delete` does: the pull also deletes and replaces files that no pull wrote,
  /// or that were edited.
  public var deletesOtherFiles: Bool = false
  /// Replaces those files where the keyspace has their paths, but deletes none of them. `--replace` sets this, with `.none` for
  /// `deletions`.
  public var replacesOtherFiles: Bool = false
  /// Pulls from a source that was restored to an older state, or that holds the remains of an unfinished push.
  public var acceptsLoss: Bool = false
  /// Where pulls record what they have written into each destination. With `nil`, only the rounds of one `follow` know that.
  public var stateDirectory: String? = UserDirectory.state.path().map { $0 + "/pulls" }
  /// Glob patterns of paths that are neither fetched nor deleted.
  public var exclude: [String]
  /// See `PushOptions.flagPatterns`.
  package var flagPatterns: [String]?
  /// Limits the pull to these files and directories of the keyspace, which keep their paths in the destination. Empty for all.
  public var paths: [String] = []
  /// Lists what would change, and changes nothing.
  public var isDryRun: Bool
  public var format = DestinationFormat.automatic
  /// The field by which the records of `.values` were pushed; `nil` infers it from the keyspace.
  public var keyField: String?
  public var cache = ScanCache.standard
  /// Makes `follow` fail before the guarded deletions of the last hour exceed half of the destination. Otherwise it warns.
  public var stopsOnMassDeletion = false
  /// How long a pull, or a round of `follow`, waits for a running directory push.
  public var wait: Duration = PushWait.defaultLimit
  /// How long a single pull waits for another one that writes to the destination. It then reads the keyspace, or the tag,
  /// as it is at that time. With zero it is refused at once. `follow` ignores this.
  public var lockWait: Duration = .zero
  /// `nil` for a pull that writes in place.
  package var layout: (any PullLayout)?
  /// Called from any thread for each file, link or line that the pull has written or deleted. The pull waits for it.
  package var onChange: (@Sendable (PullResult.Change) -> Void)?
  package var requestedSettings: [Setting] = []
  /// Gets the server's reports, and twice a second the bytes that have arrived.
  package var trace: AdaptationTrace?
  /// What the pull must not delete.
  package var inputs: [PullInput] = []

  public init(deletions: SyncOptions.Deletions = .guarded, exclude: [String] = [], isDryRun: Bool = false) {
    self.deletions = deletions
    self.exclude = exclude
    self.isDryRun = isDryRun
  }
}

extension PullOptions {
  package var lossPolicy: GroupMemory.LossPolicy {
    guard acceptsLoss else { return .refuse }
    return isDryRun ? .acceptWithoutSaving : .accept
  }
}
