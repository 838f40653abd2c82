/// What the push of a release replaces on its channel.
///
/// A push is always sent against the newest version, which may be a staged or a withdrawn one. The deletion guard and the counts
/// must describe what the channel's machines lose, so they come from the channel's version.
package struct Baseline: Hashable, Sendable {
  /// How a source is judged and sent.
  package enum Route: Hashable, Sendable {
    /// A retained version has the source's content, so the push only compares.
    case substitute(VersionLog.Version)
    /// The session of the push runs the guard. The condition makes the server refuse it if the newest version has changed.
    case direct(RootCondition)
    /// A comparison with this version runs the guard, and the push then deletes whatever the source lacks.
    case compareFirst(VersionLog.Version)
  }

  /// The channel's version; `nil` if the channel does not exist. The newest version then takes its place.
  package let version: VersionLog.Version?
  /// Whether `version` was the newest one when the publisher read the log.
  package let isNewest: Bool
  /// The retained versions that stand in for the push if the source has their root. The first match wins.
  package let substitutes: [VersionLog.Version]

  package init(version: VersionLog.Version?, isNewest: Bool, substitutes: [VersionLog.Version]) {
    self.version = version
    self.isNewest = isNewest
    self.substitutes = substitutes
  }

  /// This baseline after another push has published a version.
  package var overtaken: Baseline { Baseline(version: version, isNewest: false, substitutes: substitutes) }

  /// - Parameter condition: what the caller itself requires of the newest version. A session has only one condition.
  package func route(forSource root: Digest, if condition: RootCondition) -> Route {
    if let substitute = substitutes.first(where: { $0.root == root && $0.standsForItsRoot }) {
      return .substitute(substitute)
    }
    guard let version else { return .direct(condition) }
    guard isNewest, condition == .any else { return .compareFirst(version) }
    return .direct(.root(version.root))
  }
}
