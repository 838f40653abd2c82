import Glibc
public import StreamDiffCore

/// The choices that publishing, promoting and rolling back share. The defaults are those of the commands.
///
/// `batchSize`, `bake` and `expectedMachines` need `waits`.
public struct ReleaseOptions: Sendable {
  /// Describes the move, and a new version. A longer one than 1,024 bytes is cut, with a warning.
  public var message: String?
  /// Whether to wait until the channel's machines run the version. A release always waits for its canaries.
  public var waits: Bool
  /// How long to wait for the machines of each channel, or for each batch.
  public var timeout: Duration
  /// The rollout is incomplete if fewer machines run the version.
  public var expectedMachines: Int = 0
  /// Lets a version lack more than half of the files that the channel has.
  public var deletesAnyway: Bool = false
  /// The dangers for which the release does not throw `.refused`.
  public var allowed: Set<Danger> = []
  /// How many machines switch at a time. A published or promoted version reaches the channel only after the last batch.
  public var batchSize: BatchSize?
  /// How long each batch must stay healthy. Without `batchSize`, all machines are one batch. A rollback takes no bake.
  public var bake: Duration?
  /// Whether `batch` and `bake` in the version's `.streamdiffdeploy` are the defaults of `batchSize` and `bake`. A version
  /// with `migrate` goes to one machine at a time in any case.
  public var usesDefaultPace: Bool = true
  /// A rollout in batches halts when more machines fail.
  package var maximumFailures: Int = 0

  public init(message: String? = nil, waits: Bool = true, timeout: Duration = .seconds(600)) {
    self.message = message
    self.waits = waits
    self.timeout = timeout
  }

  /// `nil` if all machines switch at once.
  package var batches: BatchPolicy? {
    guard batchSize != nil || bake != nil else { return nil }
    return BatchPolicy(
      size: batchSize ?? .all, bake: bake ?? .zero, timeout: timeout, maximumFailures: maximumFailures)
  }

  /// What exceeds the limits of a release. The text begins with the name that the property and its flag share.
  package var exceededLimit: String? {
    guard let batches else { return nil }
    let longest = BatchPolicy.longestTime
    if batches.bake < .zero { return "bake cannot be negative" }
    if batches.bake > longest { return "bake takes at most \(TimeSpan(longest))" }
    if timeout < .seconds(1) || timeout > longest {
      return "timeout: give each batch 1s to \(TimeSpan(longest))"
    }
    return nil
  }

  func check() throws(ClientFailure) {
    if let exceededLimit { throw ClientFailure(.refused, exceededLimit) }
    if let batchSize, BatchSize(batchSize.description) == nil {
      throw ClientFailure(
        .refused, "batchSize is \(batchSize): give at least 1 machine, or a share from 1% to 100%")
    }
    // Without a wait, the result could not tell whether the channel gets the version.
    if batches != nil, !waits {
      throw ClientFailure(.refused, "batchSize and bake need a release that waits")
    }
    if expectedMachines > 0, !waits {
      throw ClientFailure(.refused, "expectedMachines needs a release that waits")
    }
  }
}

/// A directory or one file to publish. A directory is published without `.git`, StreamDiff's own cache and state, and
/// what its file `.streamdiffignore` names.
public struct ReleaseSource: Sendable {
  public var path: String
  /// Glob patterns of paths that the version leaves out.
  public var exclude: [String]
  /// The patterns among `exclude` that come from files, with one list for each file.
  package var lists: [[String]] = []
  /// See `PushOptions.copiesLinks`.
  public var copiesLinks: Bool = false
  /// Includes times, owners, extended attributes, hard links and special files.
  public var isArchive: Bool = false
  /// The path of a copy of the previous version, for a patch.
  public var base: String?
  public var cache: ScanCache = .standard
  package var baseKeeping: BaseKeeping = .automatic
  package var isDryRun: Bool = false
  /// See `PushOptions.secrets`.
  package var secrets: [PullInput] = []
  package var settings: AdaptationSettings = .ofClient
  package var typedSettings: Set<Tunable> = []
  package var trace: AdaptationTrace?
  /// What to publish in place of files. `path` then only names it.
  package var backup: (any BackupContent)?

  public init(_ path: String, exclude: [String] = []) {
    self.path = path
    self.exclude = exclude
  }

  /// Whether a private copy stays in the directory of `cache`, as the base of the next patch. `false` removes that copy.
  public var keepsBase: Bool {
    get { baseKeeping != .never }
    set { baseKeeping = newValue ? .automatic : .never }
  }

  var location: TransferLocation { backup.map { .backup($0, name: path) } ?? .path(path) }

  /// The push of a release, with all safeguards on.
  /// - Parameter notify: takes the messages about the source's ignore file.
  /// - Throws: `.refused` if the choices do not fit the source.
  package func pushOptions(_ release: ReleaseOptions, notify: (String) -> Void = { _ in })
    throws(ClientFailure)
    -> PushOptions
  {
    var options = PushOptions(deletions: release.deletesAnyway ? .allowed : .guarded, isDryRun: isDryRun)
    options.isAtomic = true
    options.message = release.message
    options.allowed = release.allowed
    options.refusesDamage = true
    guard backup == nil else { return options }
    if PathText.isFile(path) {
      guard exclude.isEmpty, !isArchive else {
        let name = PathText.display(path)
        throw ClientFailure(
          .refused, "\(isArchive ? "--archive" : "--exclude") needs a directory, and \(name) is a file")
      }
      options.format = .file
    } else {
      let ignored = try PatternFile.ignored(in: path, notify: notify) ?? []
      let flags = exclude.filter { !lists.joined().contains($0) }
      options.flagPatterns = flags
      options.keptBack = PatternRecord(ignored: ignored, lists: lists, flags: flags).entries
      // The machines must get their instructions, even after a pattern such as `.*`.
      let exceptions = Self.instructionFiles.filter { PathText.exists("\(path)/\($0)") }.map {
        "\(Exclusions.exceptionMark)/\($0)"
      }
      // No exception overrides a later pattern.
      options.exclude =
        ignored + exclude + exceptions + [".git"] + OwnDirectories(in: path, cache: cache).patterns
      if isArchive { options.format = .archive }
    }
    options.copiesLinks = copiesLinks
    options.base = base
    options.baseKeeping = baseKeeping
    options.cache = cache
    options.secrets = secrets
    options.settings = settings
    options.typedSettings = typedSettings
    options.trace = trace
    options.deletesExcluded = true
    _ = try options.exclusions(for: .path(path))
    try options.checkKeptBase(of: .path(path))
    return options
  }
}
