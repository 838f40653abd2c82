/// The features that a group may use. The level is part of the replicated state, and never falls.
///
/// A leader commits `baseline` by itself. It commits a higher level right before the first command that requires it, provided that
/// all members support it. From then on the group refuses members that do not.
///
/// A new level needs a case here and in `requiredLevel`, at least one new kind of log entry, and a data directory format. A
/// directory must have that format before its log or its state gets the level, so that the former release refuses it.
public enum FeatureLevel: UInt8, CaseIterable, Comparable, Sendable {
  /// Keys, directories and sessions.
  case base = 0
  /// Keyspaces can be dropped.
  case drop = 1
  /// The state has control records: mirrors, migrations and drained zones.
  case control = 2
  /// Keyspaces can have versions.
  case versions = 3
  /// Keys can have deadlines.
  case deadlines = 4
  /// Tags can move.
  case channels = 5
  /// Channels can roll out in batches.
  case batches = 6
  /// Keyspaces have a `ReleaseLedger`, and retain the versions of `stable` before others. Keys can be barred.
  case ledger = 7

  /// The highest level that every member supports, whichever release it runs.
  package static let baseline: FeatureLevel = .ledger

  public static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }

  /// - Parameter newestKind: the newest kind of log entry that a release can read, as its hello reports it.
  public func isSupported(newestKind: UInt8) -> Bool {
    switch self {
    case .base: true
    case .drop, .control, .versions, .deadlines, .channels, .batches: newestKind >= Command.kindOfBatches
    case .ledger: newestKind >= Command.kindOfLedger
    }
  }
}

extension Command {
  /// The level that a group must have when it applies this command.
  package var requiredLevel: FeatureLevel {
    switch self {
    case .operations(let batch) where batch.usesDeadlines, .draft(let batch) where batch.usesDeadlines:
      .deadlines
    case .seal(let name) where name.isHidden: .deadlines
    case .migration(let step) where step.usesDeadlines: .deadlines
    case .operations(let batch) where batch.mirrorPosition != nil: .control
    case .dropKeyspace: .drop
    case .control(let update) where update.key.kind == .memberKeys: .ledger
    case .control, .migration: .control
    case .version(let command): command.requiredLevel
    case .draft: .versions
    case .noop, .createKeyspace, .operations, .openSession, .expireSessions, .leave, .seal, .members, .mark,
      .verdict, .featureLevel:
      .base
    }
  }
}

extension GroupMember {
  /// A member that reads every kind of entry that this program reads.
  public init(node: NodeID, directory: DirectoryID, address: String) {
    self.init(node: node, directory: directory, address: address, newestKind: Command.newestKind)
  }
}
