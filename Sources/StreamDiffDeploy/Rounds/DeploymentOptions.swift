public import StreamDiffCore

/// The choices of a pull that deploys each version as a tree of its own, and then switches the link `current` to it.
public struct DeploymentOptions: Sendable {
  /// How many trees stay, including the current one; at least 1.
  public var keptTrees = 2
  /// Runs after a switch, for example to make a server reload. Until it succeeds, each pull runs it again, and the tree
  /// for which it last succeeded stays.
  public var activate: (@Sendable (DeployedTree) async throws -> Void)?
  /// Runs on the finished tree before the switch. If it throws, `current` stays as it is.
  public var check: (@Sendable (DeployedTree) async throws -> Void)?
  /// Lets each version's `.streamdiffdeploy` run commands as this user, and name shared and disposable paths. `check` and
  /// `activate` take the place of its `check` and `exec`. Without this and `activate`, a version with commands fails.
  public var obeysDeployFile: Bool = false
  /// The shell commands of `deploy`'s flags, and their timeout.
  package var flags: DeployFile = DeployFile()
  /// Files and directories that live in `shared` beside the trees. Each tree links to them.
  public var shared: [String] = []
  /// Glob patterns of files that the application adds, and that stay behind at a switch. They match no file of a version.
  public var disposable: [String] = []
  /// If `activate` fails, returns to the content for which it last succeeded, and stays there until the target changes.
  public var rollsBackOnFailure = false
  /// Makes `follow` keep its tree and retry after any failure. It never overrides a safeguard, even after a restart.
  public var isUnattended = false
  /// Makes a single pull from a server hold where an unattended follower would, as after a restore, instead of releasing the hold.
  package var keepsHolds = false
  /// Lets a follower without a good tree take its channel's last good version.
  package var fallsBack: Bool = false
  /// Delays each switch to a newer version by a share of this time, which follows from `name`.
  public var spread = Duration.zero
  /// This machine's name; `nil` for that of the host, together with the destination.
  public var name: String?
  /// How long a continuous pull lets `check` or `activate` run on while a newer version waits; `nil` for no limit.
  package var grace: Duration?

  public init() {}
}

/// The tree to which `current` leads after a pull.
public struct DeployedTree: Sendable {
  /// Absolute, and without links.
  public let path: String
  /// `nil` if the keyspace has no versions.
  public let version: UInt64?
  public let root: Digest
  /// Whether this pull made the switch.
  public let isNew: Bool
  /// Why `DeploymentOptions.activate` failed.
  public internal(set) var activationFailure: String?
  /// Whether the pull has returned to this tree's content because of `activationFailure`.
  public internal(set) var isRolledBack = false
}
