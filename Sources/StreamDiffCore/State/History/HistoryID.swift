/// Names the log that an index belongs to. Keep it with the index, so that a server can refuse to continue from that index
/// after a restore or a rollback.
///
/// It consists of the group's id and an epoch. The id alone reveals another group, but not older copies of the data
/// directories. A virtual machine that resumes from a memory snapshot keeps its epoch, so its server must be restarted
/// before clients reach it.
public struct HistoryID: Hashable, Sendable, LosslessStringConvertible {
  /// A server that was never in a group reports the id of its data directory.
  public var group: GroupID
  /// `nil` if no leader has recorded one. Without it, a server cannot detect a rolled-back directory.
  public var epoch: EpochID?

  public init(group: GroupID, epoch: EpochID? = nil) {
    self.group = group
    self.epoch = epoch
  }

  /// - Parameter text: `GROUP` or `GROUP-EPOCH`, each with 32 hexadecimal digits.
  public init?(_ text: String) {
    let parts = text.split(separator: "-", omittingEmptySubsequences: false)
    guard 1...2 ~= parts.count, let group = GroupID(parts[0]) else { return nil }
    self.group = group
    guard parts.count == 2 else { return }
    guard let epoch = EpochID(parts[1]) else { return nil }
    self.epoch = epoch
  }

  public var description: String { epoch.map { "\(group)-\($0)" } ?? "\(group)" }
}
