import StreamDiffCore
import StreamDiffStorage

/// Decides when a leader logs a feature level. The entry precedes every command that requires the level, so no command has to
/// wait for its commit.
///
/// A level above the baseline needs `SteppedReplica.mayUse`.
struct LevelProposer {
  /// How often a leader checks whether the disks have room again.
  private static let retryInterval: Duration = .seconds(1)

  private let baseline: FeatureLevel
  private let store: StateStore
  private let format: FormatUpgrade
  private let disk: DiskSpaceMonitor
  private let status: ReplicaStatus
  /// The last level that this replica has proposed. The state may not have it yet, and a later leader may discard it.
  private var proposed: (level: FeatureLevel, term: Term)?

  init(
    baseline: FeatureLevel, store: StateStore, format: FormatUpgrade, disk: DiskSpaceMonitor,
    status: ReplicaStatus
  ) {
    (self.baseline, self.store, self.format) = (baseline, store, format)
    (self.disk, self.status) = (disk, status)
  }

  /// The entry that has to precede admitted proposals, if they require a higher level.
  mutating func entry(before proposals: [Proposal], in term: Term) -> Proposal? {
    let current = level(in: term)
    let required = proposals.reduce(current) { max($0, $1.command.requiredLevel) }
    return required > current ? entry(for: max(required, baseline), in: term) : nil
  }

  /// The entry that raises the group to the baseline. It waits while disks are short of space: a member that refused it could
  /// not take the entries behind it. Call it only if the state has all entries of earlier terms.
  mutating func baselineEntry(in term: Term, now: Duration) -> Proposal? {
    guard level(in: term) < baseline, format.isComplete else { return nil }
    let obstacle = status.failure ?? status.withdrawal ?? status.halt
    guard obstacle == nil, status.refusalOfData(disk.refusal, now: now) == nil else { return nil }
    return entry(for: baseline, in: term)
  }

  /// When to ask for `baselineEntry` again; `nil` if the log has that level.
  func nextAttempt(in term: Term, now: Duration) -> Duration? {
    level(in: term) < baseline ? now + Self.retryInterval : nil
  }

  /// The level that the state will have when it applies the next entry of `term`.
  private func level(in term: Term) -> FeatureLevel {
    guard let proposed, proposed.term == term else { return store.featureLevel }
    return max(proposed.level, store.featureLevel)
  }

  private mutating func entry(for level: FeatureLevel, in term: Term) -> Proposal {
    proposed = (level, term)
    let command = Command.featureLevel(level)
    return Proposal(command: command, payload: command.encodeSharing(), completion: { _ in })
  }
}
