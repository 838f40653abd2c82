/// Which flags and variables of a command name a server or credentials, and which of them takes precedence.
package struct ConnectionSettings: Hashable, Sendable {
  /// A setting that supplies both addresses and credentials. The raw value is what a user types.
  package enum Profile: String, CaseIterable, Sendable {
    case remoteFlag = "--remote"
    case tokenFile = "--token-file"
    case login = "--login"
    case remoteVariable = "STREAMDIFF_REMOTE"
    case tokenVariable = "STREAMDIFF_TOKEN"

    package var isFlag: Bool { rawValue.hasPrefix("--") }
    fileprivate var isToken: Bool { self != .remoteFlag && self != .remoteVariable }
  }

  package struct Conflict: Error, Hashable, Sendable, CustomStringConvertible {
    package let description: String
  }

  package var profiles: Set<Profile> = []
  /// Whether `--server` or STREAMDIFF_SERVER is given.
  package var hasAddress = false
  /// Whether flags name TLS files, or turn TLS off.
  package var hasTLSFlags = false

  package init() {}

  /// Whether nothing names a server or credentials, so that `publish`, `deploy` and `rollback` look for a token.
  package var isEmpty: Bool { self == ConnectionSettings() }

  /// Chooses a flag before a variable. Two settings of the same rank could name different groups, and are refused.
  package func profile() throws(Conflict) -> Profile? {
    let given = Profile.allCases.filter(profiles.contains)
    let flags = given.filter(\.isFlag)
    let candidates = flags.isEmpty ? given : flags
    guard let chosen = candidates.first else { return nil }
    guard candidates.count == 1 else {
      throw Conflict(
        description: "\(chosen.rawValue) and \(candidates[1].rawValue) each name a server: use only one")
    }
    guard !(chosen.isToken && hasTLSFlags) else {
      throw Conflict(
        description: "\(chosen.rawValue) supplies the TLS files: use either that or the TLS flags")
    }
    return chosen
  }
}
