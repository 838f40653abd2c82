/// The lists of members in a replica's log that may be in force. The last one is, committed or not; when its entry is removed, the
/// one before it is again (Ongaro §4.1).
public struct MemberHistory: Hashable, Sendable {
  private struct Entry: Hashable, Sendable {
    var index: LogIndex
    /// `nil` in a group of one that was never formed.
    var group: GroupMembers?
    var members: Members
  }

  /// By ascending index. The first is committed.
  private var entries: [Entry]

  /// Members without a list: a group of one that was never formed.
  public init(_ members: Members) { entries = [Entry(index: .zero, group: nil, members: members)] }

  /// - Parameter committed: the newest list that is known to be committed.
  public init(_ committed: GroupMembers) {
    entries = [Entry(index: .zero, group: committed, members: Members(committed))]
  }

  /// Who counts in majorities now.
  public var members: Members { entries[entries.count - 1].members }
  /// The list in force.
  public var group: GroupMembers? { entries[entries.count - 1].group }
  /// The entry of the list in force; zero for the one from the beginning.
  var last: LogIndex { entries[entries.count - 1].index }

  /// Whether a member may have to lead. One that is being removed may have the longest log until that is committed; it then leads without
  /// its own vote (Ongaro §4.2.2).
  func canLead(_ member: NodeID) -> Bool { entries.contains { $0.members.isVoter(member) } }

  /// - Returns: the list in force when `index` was the last entry.
  func group(at index: LogIndex) -> GroupMembers? { entries.last { $0.index <= index }?.group }

  /// Takes note of an entry.
  /// - Returns: whether it changes the members. A replica that joined later knows a newer list than the first entries have.
  @discardableResult
  public mutating func append(_ payload: [UInt8], at index: LogIndex) -> Bool {
    guard let next = RaftPayload.members(in: payload), next.version > group?.version ?? 0 || group == nil
    else {
      return false
    }
    entries.append(Entry(index: index, group: next, members: Members(next)))
    return true
  }

  /// Entry `index` and all later ones are removed.
  /// - Returns: whether former members are back.
  mutating func truncate(from index: LogIndex) -> Bool {
    let count = entries.count
    while entries.count > 1, last >= index { entries.removeLast() }
    return entries.count < count
  }

  /// Entries up to this one are committed: no list before the last of them comes back.
  mutating func commit(through index: LogIndex) {
    while entries.count > 1, entries[1].index <= index { entries.removeFirst() }
  }
}
