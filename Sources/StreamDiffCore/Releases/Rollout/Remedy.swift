/// What a user can do about a failure or a warning that a verb such as `publish` or `deploy` can reach.
///
/// Commands have different flags, so the code that finds a problem names only the remedy, and the command words it.
package enum Remedy: Hashable, Sendable, CustomStringConvertible {
  case listVersions
  case showChannel(VersionTag)
  /// Name the version to which a rollback leads.
  case chooseVersion
  /// Promote this version although its restored content is older than the channel's.
  case approveVersion(UInt64)
  case publishFirstVersion
  case deployMachine(VersionTag)
  case forgetSilentMachines
  case usePublishingRole
  case waitForOtherPush
  case waitForOtherPull
  case repairDamage(in: KeyspaceName)
  /// Release a machine that holds because its source was restored or replaced.
  case acceptLoss
  /// Release a machine that the deletion guard holds.
  case acceptDeletions
  /// Name the deployment at this path, instead of a directory within it.
  case useDeployment(String)
  /// Serve the link at this path, instead of the files beside it.
  case serveLink(String)
  /// Fetch a plain keyspace, which cannot be deployed.
  case pullToFile(KeyspaceName)
  case restoreOwners

  /// The wording for `push`, `pull` and the library.
  package var description: String {
    switch self {
    case .listVersions: "the keyspace's log lists the retained versions"
    case .showChannel(let channel): "see the moves of \(channel)"
    case .chooseVersion: "name a retained version"
    case .approveVersion(let number): "approve v\(number) to promote it anyway"
    case .publishFirstVersion: "publish the first one"
    case .deployMachine(let channel): "deploy \(channel) on a machine"
    case .forgetSilentMachines: "`streamdiff rollout forget --silent` removes retired machines"
    case .usePublishingRole: "use the role operator, or a token that may publish"
    case .waitForOtherPush: "--wait sets how long a push waits"
    case .waitForOtherPull: "--wait sets how long a pull waits"
    case .repairDamage(let name):
      "run `streamdiff push SOURCE --keyspace \(name) --repair` with an intact copy"
    case .acceptLoss: "`deploy --once --accept-loss` lifts the hold"
    case .acceptDeletions: "`deploy --once --accept-loss --delete-anyway` lifts the hold"
    case .useDeployment(let path): "deploy to \(path)"
    case .serveLink(let path): "`deploy` does not update: serve \(path)"
    case .pullToFile(let name):
      "\(name) holds keys, not a directory: `streamdiff pull` writes them to a file"
    case .restoreOwners: "only --archive restores owners, set-id bits and privileged attributes"
    }
  }
}
