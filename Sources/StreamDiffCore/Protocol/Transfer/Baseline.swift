/// The versions that a release has found when it read its channel. `PushPlan` decides what each of them is used for.
package struct Baseline: Hashable, Sendable {
  /// The channel's version; `nil` if the channel does not exist.
  package let version: VersionLog.Version?
  /// Whether `version` was the newest one when the publisher read the log.
  package let isNewest: Bool
  /// The retained versions that stand in for the push if the source has their root. The first match wins.
  package let substitutes: [VersionLog.Version]
  /// For a new channel, the version of `stable`; `nil` if there is none, or it has the newest version's content.
  package let stable: VersionLog.Version?
  /// The keyspace's newest version.
  private let newest: VersionLog.Version?
  /// If the limit on tags keeps the channel from moving to a new version, the roots of the retained ones to which it can; otherwise `nil`.
  package var admittedRoots: Set<Digest>?
  /// What the channels name that this release does not move.
  package var rootsOfOtherChannels: Set<Digest> = []
  /// The roots of `version`, of all later ones, and of those with a tag.
  package var currentRoots: Set<Digest> = []
  /// The content that the release must refuse, by its root.
  package var withdrawals: [Digest: ReleaseLedger.Withdrawal] = [:]
  /// Whether the deletion guard has nothing to protect: the channel is new, and the keyspace has no `stable` to resemble.
  package var losesNoFile: Bool = false

  package init(
    version: VersionLog.Version?, isNewest: Bool, substitutes: [VersionLog.Version],
    stable: VersionLog.Version? = nil, newest: VersionLog.Version? = nil
  ) {
    self.version = version
    self.isNewest = isNewest
    self.substitutes = substitutes
    self.stable = stable
    self.newest = newest
  }

  /// Whether the keyspace is known to have a version.
  package var hasVersion: Bool { version != nil || stable != nil }

  /// The version with which `ReleaseReview` compares the source.
  package var reviewed: VersionLog.Version? { version ?? stable ?? newest }

  /// This baseline after another push has published a version.
  package var overtaken: Baseline {
    var baseline = Baseline(
      version: version, isNewest: false, substitutes: substitutes, stable: stable, newest: newest)
    baseline.admittedRoots = admittedRoots
    baseline.rootsOfOtherChannels = rootsOfOtherChannels
    baseline.currentRoots = currentRoots
    baseline.withdrawals = withdrawals
    baseline.losesNoFile = losesNoFile
    return baseline
  }
}
