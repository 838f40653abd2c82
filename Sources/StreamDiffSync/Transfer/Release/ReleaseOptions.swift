import Glibc
package import StreamDiffCore

/// The choices that publishing, promoting and rolling back share. The defaults are those of the commands.
public struct ReleaseOptions: Sendable {
  /// Describes the move, and a new version. It has at most 1,024 bytes.
  public var message: String?
  /// Whether to wait until the channel's machines run the version. A release always waits for its canaries.
  public var waits: Bool
  /// How long to wait for the machines of each channel.
  public var timeout: Duration
  /// The rollout is incomplete if fewer machines run the version.
  public var expectedMachines: Int = 0
  /// Lets a version lack more than half of the files that the channel has, or hold a Git LFS pointer or an outdated SQLite
  /// database in place of real content.
  public var deletesAnyway: Bool = false
  /// `nil` if all machines switch at once.
  package var batches: BatchPolicy?

  public init(message: String? = nil, waits: Bool = true, timeout: Duration = .seconds(600)) {
    self.message = message
    self.waits = waits
    self.timeout = timeout
  }

  func check() throws(ClientFailure) {
    if let message, message.utf8.count > VersionLimits.messageBytes {
      throw ClientFailure(.refused, "a message has at most \(VersionLimits.messageBytes) bytes")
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

  public init(_ path: String, exclude: [String] = []) {
    self.path = path
    self.exclude = exclude
  }

  /// Whether a private copy stays in the directory of `cache`, as the base of the next patch. `false` removes that copy.
  public var keepsBase: Bool {
    get { baseKeeping != .never }
    set { baseKeeping = newValue ? .automatic : .never }
  }

  /// The push of a release, with all safeguards on.
  /// - Parameter notify: takes the messages about the source's ignore file.
  /// - Throws: `.refused` if the choices do not fit the source.
  package func pushOptions(_ release: ReleaseOptions, notify: (String) -> Void = { _ in })
    throws(ClientFailure)
    -> PushOptions
  {
    var options = PushOptions(deletions: release.deletesAnyway ? .allowed : .guarded, isDryRun: isDryRun)
    if PathText.isFile(path) {
      guard exclude.isEmpty, !isArchive else {
        let name = PathText.display(path)
        throw ClientFailure(
          .refused, "\(isArchive ? "--archive" : "--exclude") needs a directory, and \(name) is a file")
      }
      options.format = .file
    } else {
      let ignored = try PatternFile.ignored(in: path, notify: notify)
      // No exception overrides a later pattern.
      options.exclude = ignored + exclude + [".git"] + OwnDirectories(in: path, cache: cache).patterns
      if isArchive { options.format = .archive }
    }
    options.isAtomic = true
    options.message = release.message
    options.copiesLinks = copiesLinks
    options.base = base
    options.baseKeeping = baseKeeping
    options.cache = cache
    options.secrets = secrets
    options.refusesSecrets = true
    options.refusesUnfinishedFiles = true
    options.refusesDamage = true
    options.deletesExcluded = true
    _ = try options.exclusions(for: .path(path))
    try options.checkKeptBase(of: .path(path))
    return options
  }
}
