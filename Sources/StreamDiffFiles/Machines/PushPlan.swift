package import StreamDiffCore

/// Chooses three things for a push: what the deletion guard judges against, whose files the server reuses, and the base
/// of the patch.
///
/// A push is always sent against the newest version, which may be a staged or a withdrawn one. The guard and the counts of a
/// release must describe what the channel's machines lose, so they come from the channel's version. A new channel has no
/// files to lose. The guard then only looks for a wrong source, which resembles neither `stable` nor the newest version.
package struct PushPlan: Hashable, Sendable {
  package enum Reference: Hashable, Sendable {
    case newest
    case version(VersionLog.Version)
  }

  package enum Delivery: Hashable, Sendable {
    /// The session runs the guard against the newest version.
    case ordinary
    /// The same, on the condition that this version of the channel is still the newest one.
    case onTop(of: VersionLog.Version)
    /// A comparison has run the guard, so the session deletes whatever the source lacks. The server first takes those files
    /// from the donor that are closer to the source than the newest version's.
    case approved(donor: VersionLog.Version)
    /// This retained version has the source's content, so the push only checks it for damage.
    case substitute(VersionLog.Version)
  }

  /// The source must pass the guard against one of these, which are tried in order.
  package let references: [Reference]
  /// Whether comparisons with `references` must precede the delivery.
  package let comparesFirst: Bool
  package let delivery: Delivery

  /// - Parameters:
  ///   - baseline: `nil` unless the push is that of a release.
  ///   - condition: what the caller itself requires of the newest version. A session has only one condition.
  package init(source root: Digest, baseline: Baseline?, if condition: RootCondition = .any) {
    if let version = baseline?.version {
      references = [.version(version)]
    } else if let stable = baseline?.stable {
      references = [.version(stable), .newest]
    } else {
      references = [.newest]
    }
    if let substitute = baseline?.substitutes.first(where: { $0.root == root && $0.standsForItsRoot }) {
      (delivery, comparesFirst) = (.substitute(substitute), root != baseline?.version?.root)
    } else if let version = baseline?.version, baseline?.isNewest == true, condition == .any {
      (delivery, comparesFirst) = (.onTop(of: version), false)
    } else if let nearest = Self.nearest(in: baseline) {
      (delivery, comparesFirst) = (.approved(donor: nearest), true)
    } else {
      (delivery, comparesFirst) = (.ordinary, false)
    }
  }

  /// The root of the local copy that would be the best base; `nil` if any copy will do. It does not depend on the source.
  package static func base(after baseline: Baseline?) -> Digest? { nearest(in: baseline)?.root }

  private static func nearest(in baseline: Baseline?) -> VersionLog.Version? {
    baseline?.version ?? baseline?.stable
  }
}
