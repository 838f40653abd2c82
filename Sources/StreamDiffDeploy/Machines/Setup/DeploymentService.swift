import StreamDiffCore

/// The names under which `deploy --service` installs a follower. They depend only on DEST, so a second run finds the same unit.
package struct DeploymentService: Hashable, Sendable {
  /// The user account under which the follower runs.
  package enum Account: Hashable, Sendable {
    /// The owner of DEST.
    case owner(String)
    /// The user `ownUser`, who becomes the owner of DEST.
    case dedicated
    /// No account is safe, because a new owner of DEST would also gain control of this unrelated entry.
    case blocked(by: String)
  }

  /// The user who owns a server's data. A deployed application must not have that user's rights.
  package static let serverUser = "streamdiff"
  package static let unitPrefix = "streamdiff-deploy@"
  package static let tokenDirectory = "/etc/streamdiff/deploy"

  private static let userPrefix = "streamdiff-"
  /// useradd refuses a name of more than 32 characters.
  private static let instanceLength = 32 - userPrefix.count
  private static let hashDigits = 8
  private static let stateName = ".streamdiff-atomic"

  /// An absolute path without links.
  package let destination: String
  /// `srv-site` for /srv/site. It ends with a hash if the path is long, or if another path could give the same text.
  package let instance: String

  package init(destination: String) {
    self.destination = destination
    let words = destination.lowercased().split { !($0.isASCII && ($0.isLetter || $0.isNumber)) }
    let name = words.joined(separator: "-")
    if "/" + words.joined(separator: "/") == destination, (1...Self.instanceLength).contains(name.count) {
      instance = name
    } else {
      let hash = SHA256.digest(Array(destination.utf8)).description.prefix(Self.hashDigits)
      instance = "\(name.suffix(Self.instanceLength - Self.hashDigits - 1).drop { $0 == "-" })_\(hash)"
    }
  }

  package var unit: String { "\(Self.unitPrefix)\(instance).service" }
  package var ownUser: String { Self.userPrefix + instance }
  package var tokenPath: String { "\(Self.tokenDirectory)/\(instance).token" }
  /// Exists while the running service may be older than its files. A reboot restarts the service, and clears /run.
  package var restartMarker: String { "/run/\(Self.unitPrefix)\(instance).restart" }
  /// The follower's directory in /var/cache and in /var/lib.
  package var directoryName: String { "streamdiff-deploy/\(instance)" }

  /// - Parameters:
  ///   - owner: the name of DEST's owner; `nil` if DEST does not exist.
  ///   - entries: the names in DEST.
  package static func account(owner: String?, entries: [String]) -> Account {
    if let owner, owner != "root", owner != serverUser { return .owner(owner) }
    let deployed = entries.contains(stateName) ? ["current", "trees", "set-aside"] : []
    let expected = [".", "..", "lost+found", "shared"] + deployed
    let foreign = entries.first { !expected.contains($0) && !$0.hasPrefix(".streamdiff") }
    return foreign.map { .blocked(by: $0) } ?? .dedicated
  }
}
