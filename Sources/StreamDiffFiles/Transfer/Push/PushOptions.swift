public import StreamDiffCore

/// The choices of a push. The defaults are those of `streamdiff push`.
public struct PushOptions: Sendable {
  /// What happens to entries that only the keyspace has.
  public var deletions: SyncOptions.Deletions
  /// Lets a guarded push from standard input delete. Its producer may have died halfway, so by default such a push
  /// keeps what it lacks, and lists that in `PushResult.kept`.
  package var deletesFromPipe: Bool = false
  /// Glob patterns of paths that are neither read, sent nor deleted.
  public var exclude: [String]
  /// The patterns among `exclude` that no file has supplied, for `PatternCheck`; `nil` for all.
  package var flagPatterns: [String]?
  /// The dangers for which the push neither throws `.refused` nor holds a file back.
  public var allowed: Set<Danger> = []
  /// What the version of a release remembers of the user's patterns.
  package var keptBack: [String] = []
  /// Reports what would change, and changes nothing.
  public var isDryRun: Bool
  /// Overwrites what other clients write during the push without comparing it first.
  public var overwrites = false
  /// How long to wait for another push that writes the same directory keyspace.
  public var wait = Duration.seconds(600)
  /// The keyspace to take from an export file or a snapshot; `nil` for the one with the destination's name.
  public var exportedKeyspace: KeyspaceName?
  public var format = SourceFormat.automatic
  /// Sends the files and directories that symbolic links lead to, and reads a base in the same way. Dead links, loops and
  /// links to the client's TLS key count as unreadable. Any other file that the process can read may be sent.
  public var copiesLinks = false
  /// The credentials and CA files that the client does not know of, for `copiesLinks` and `CredentialCheck`.
  package var secrets: [PullInput] = []
  /// Fails if the version would have damage that the server knows of and that cannot be healed, instead of warning.
  package var refusesDamage: Bool = false
  /// Applies `exclude` only to the source, so that the keyspace loses the matching paths that an earlier push has sent.
  package var deletesExcluded = false
  /// Fails if the source includes `.git`, because anybody may be able to read the destination.
  package var refusesGit: Bool = false
  public var cache = ScanCache.standard
  /// Makes the keyspace versioned, so that readers see none or all of this push and of every later one.
  public var isAtomic = false
  /// Publishes only if the keyspace holds this; otherwise the push throws `.refused` with the reason `.conflict`.
  /// This option, `tag` and `message` need `isAtomic` or a keyspace that is versioned already.
  public var ifRoot = RootCondition.any
  /// A name for the version. The push throws `.refused` if another version has it, or if the content was withdrawn from it.
  public var tag: VersionTag?
  /// Reads all values that differ before it sends the first, for a source that may be damaged.
  package var readsValuesFirst: Bool = false
  /// The version keeps the first 1,024 bytes.
  public var message: String?
  /// The path of a copy of the keyspace's current content, in the source's format. The push is then sent as a patch. If the
  /// copy gives no patch, the push warns and compares. With `nil`, the source of the last push serves where that pays,
  /// unless `cache` is off.
  public var base: String?
  /// Keeps a private copy of the source in the directory of `cache`, as the base of the next push.
  package var baseKeeping: BaseKeeping = .unasked
  /// Called from any thread for each file, link or line when its change is sent. The push waits for it.
  package var onChange: (@Sendable (PullResult.Change) -> Void)?
  package var settings = AdaptationSettings.ofClient
  /// The tunables that the user has set.
  package var typedSettings: Set<Tunable> = []
  package var trace: AdaptationTrace?

  public init(deletions: SyncOptions.Deletions = .guarded, exclude: [String] = [], isDryRun: Bool = false) {
    self.deletions = deletions
    self.exclude = exclude
    self.isDryRun = isDryRun
  }

  /// - Throws: `.refused` for a pattern that is malformed or can never match in `source`.
  package func exclusions(for source: TransferLocation?) throws(ClientFailure) -> Exclusions {
    let exclusions: Exclusions
    do { exclusions = try Exclusions(exclude) } catch { throw ClientFailure(.refused, "--exclude: \(error)") }
    if format == .file, !exclude.isEmpty {
      throw ClientFailure(.refused, "--exclude has no meaning with --file")
    }
    if (try? source?.isDirectory()) == true { try exclusions.checkForDirectory() }
    return exclusions
  }

  func copiedLinks(for client: (any PushClient)?) -> CopiedLinks? {
    copiesLinks ? CopiedLinks(sparing: secrets + (client?.secrets ?? [])) : nil
  }
}

/// The result of a push, or of its dry run.
public struct PushResult: Sendable {
  public package(set) var summary: TransferSummary
  /// Files and links, or lines, that the push deleted.
  public package(set) var deleted: Int
  /// The keys that a pipe lacked, and that the push would have deleted with `PushOptions.deletesFromPipe`.
  package internal(set) var kept: [[UInt8]] = []
  /// See `PushOptions.keptBack`.
  package internal(set) var keptBack: [String] = []
  /// The server's log index at each comparison, and the one at which the result holds.
  public internal(set) var comparedAt: [LogIndex]
  public internal(set) var index: LogIndex
  /// Entries that others changed meanwhile and that still differ from SOURCE; at most `PlanSummary.listed` names.
  public internal(set) var differing: [[UInt8]] = []
  public internal(set) var stillDiffers = false
  /// Entries of SOURCE that could not be read, or kept changing. The keyspace keeps what it has of them.
  public internal(set) var unread: [UnreadEntry] = []
  /// Files that are still being written, and SQLite databases that could not be sent with their logs.
  public internal(set) var held: [HeldFile] = []
  /// Why the push would stop before its first deletion; only in a dry run.
  public internal(set) var refusal: ClientFailure?
  /// `nil` in a dry run, and if the keyspace is not versioned.
  public package(set) var version: PublishedVersion?
  /// Planned changes in key order; only in a dry run.
  public internal(set) var changes: [PullResult.Change] = []
  /// The size of the receiver's keys and values at the end.
  var receiverBytes: Int = 0
  /// Whether the changes were sent as a patch, against `PushOptions.base` or the source of the last push.
  public internal(set) var isPatched = false
  /// Why the push compared although it had `PushOptions.base`, or why it sent 1 MB of changes without a patch.
  public internal(set) var patchFallback: String?
  /// Whether the fallback has cost enough for the summary to explain it.
  package internal(set) var isFallbackLarge = false
  /// A large file that was mostly sent again, if a base from the user might have prevented that.
  package var resentFile: [UInt8]?
  /// The copy that `PushOptions.baseKeeping` has left.
  package var keptBase: KeptBase.Report?
  /// The part of the summary's seconds that went into reading the source.
  package internal(set) var scanSeconds: Double = 0
  /// The work that an automatic copy still needs. A release does it while it waits for the machines.
  package var copyUpdate: CopyUpdate?
  package internal(set) var unsupported = UnsupportedKeys()

  /// Whether the whole source arrived. If not, `unread`, `held`, `differing` or `refusal` gives the reason.
  public var isComplete: Bool { !hasFailed && held.isEmpty }

  /// Whether anything is missing besides the files that the push has held back.
  package var hasFailed: Bool { stillDiffers || !unread.isEmpty || refusal != nil }
}
