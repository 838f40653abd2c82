/// The number of a release of StreamDiff. Its parts compare as numbers, so 0.10.0 is later than 0.9.0.
package struct ReleaseNumber: Hashable, Comparable, Sendable, CustomStringConvertible {
  private static let release = "0.11.0"
  /// The release of this program.
  package static let current: ReleaseNumber = ReleaseNumber(release)!

  private let major: Int
  private let minor: Int
  private let patch: Int

  package init(major: Int, minor: Int, patch: Int) {
    self.major = major
    self.minor = minor
    self.patch = patch
  }

  /// Reads MAJOR.MINOR.PATCH, and ignores a suffix such as the commit in `--version`.
  package init?(_ text: String) {
    let number = text.prefix { $0 == "." || $0.isNumber }
    let parts = number.split(separator: ".", omittingEmptySubsequences: false).map { Int($0) }
    guard parts.count == 3, let major = parts[0], let minor = parts[1], let patch = parts[2] else {
      return nil
    }
    self.init(major: major, minor: minor, patch: patch)
  }

  package var description: String { "\(major).\(minor).\(patch)" }

  package static func < (left: Self, right: Self) -> Bool {
    (left.major, left.minor, left.patch) < (right.major, right.minor, right.patch)
  }
}

/// Decides which releases may share a group with this one.
///
/// Each side of a connection checks the floor before the roster sees the hello, and `member add` checks it too. No
/// other code asks for a member's release. A refused member keeps running and counts as unreachable, and any refusal
/// that it sends back is ignored.
package enum ReleaseFloor {
  /// The former release. Raise it when work on the next release begins.
  package static let oldest: ReleaseNumber = ReleaseNumber(major: 0, minor: 10, patch: 0)

  /// Why the sender of a hello cannot be a member; `nil` if its release is supported. Every supported release states its number.
  package static func refusal(of hello: PeerHello) -> PeerRefusal? {
    if let release = hello.release, release >= oldest { return nil }
    return PeerRefusal(.foreign, "\(problem(of: hello.node)): upgrade it to \(oldest) first")
  }

  /// The alarm about a member that has been refused for its release.
  package static func alarm(about node: NodeID) -> Alarm {
    Alarm(
      .warning, problem(of: node),
      remedy: "Upgrade it to \(oldest) first, and then to \(ReleaseNumber.current).")
  }

  private static func problem(of node: NodeID) -> String {
    "member \(node.rawValue) runs a release before \(oldest), which cannot share a group with \(ReleaseNumber.current)"
  }
}
