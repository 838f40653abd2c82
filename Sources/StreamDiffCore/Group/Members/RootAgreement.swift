/// One replica's part in agreeing on what the states of a group contain.
///
/// A mark in the log asks every replica for its root at that entry. Each tells it to whoever leads; the leader may propose as the
/// verdict what a majority of voters has found. From the verdict, every replica learns whether its own state is right.
///
/// If no root can reach a majority, the leader raises an alarm and refuses repairs. If too few members are healthy to
/// judge, the leader offers its own state as unjudged; see `RepairTarget`.
public struct RootAgreement: Sendable {
  /// What is known of this replica's state.
  public enum Standing: Hashable, Sendable {
    /// Its last root was not judged yet.
    case unknown
    /// It was equal to what the group agreed on, at this entry.
    case whole(EntryID)
    /// It differs from this root, on which the group has agreed.
    case differs(from: GroupRoot)
  }

  private let id: NodeID
  /// The last mark in this replica's state.
  public private(set) var mark = EntryID.zero
  /// Who belonged to the group there.
  private var members: Members
  /// The latest report of each member, this replica included.
  public private(set) var reports: [NodeID: RootReport] = [:]
  /// The last root on which the group has agreed.
  public private(set) var verdict: GroupRoot?
  public private(set) var standing = Standing.unknown

  /// - Parameter members: those in force at the start.
  public init(of id: NodeID, members: Members) { (self.id, self.members) = (id, members) }

  /// This replica's own report at the last mark; `nil` while the root is computed.
  public var own: RootReport? { reports[id].flatMap { $0.root.entry == mark ? $0 : nil } }

  /// Whether the group has not agreed on the root at the last mark.
  public var isOpen: Bool { mark.index > verdict?.entry.index ?? .zero }

  /// The state covers a mark. This replica's root there follows.
  public mutating func reached(_ mark: EntryID, members: Members) {
    if mark.index > self.mark.index { (self.mark, self.members) = (mark, members) }
  }

  /// Takes what a member has found.
  public mutating func found(_ report: RootReport, by member: NodeID) {
    guard report.root.entry.index >= reports[member]?.root.entry.index ?? .zero else { return }
    reports[member] = report
    judge()
  }

  /// The group has agreed.
  public mutating func decided(_ verdict: GroupRoot) {
    guard verdict.entry.index > self.verdict?.entry.index ?? .zero else { return }
    self.verdict = verdict
    judge()
  }

  private mutating func judge() {
    guard let verdict, let own = reports[id]?.root, own.entry == verdict.entry else { return }
    standing = own == verdict ? .whole(own.entry) : .differs(from: verdict)
  }

  /// How a member's root compares with the majority's.
  package enum Comparison: String, Sendable { case agrees, differs, disputed }

  /// The latest comparison that has a result. Members whose root at that entry is unknown here are missing.
  package var lastComparison: (index: LogIndex, members: [NodeID: Comparison]) {
    if isOpen, tally() == .disputed {
      return (mark.index, reports.compactMapValues { $0.root.entry == mark ? .disputed : nil })
    }
    guard let verdict else { return (.zero, [:]) }
    let compared = reports.filter { $0.value.root.entry == verdict.entry }
    return (verdict.entry.index, compared.mapValues { $0.root == verdict ? .agrees : .differs })
  }

  /// Whether every voter at the last mark has reported, except for `unable` ones.
  public func isComplete(unable: [NodeID]) -> Bool {
    members.allVoters.allSatisfy { voter in
      reports[voter]?.root.entry == mark || unable.contains(voter)
    }
  }

  /// What the voters at the last mark have found, as far as this replica was told.
  /// - Parameter unable: members whose state has to be replaced.
  public func tally(unable: [NodeID] = []) -> RootTally.Result {
    var tally = RootTally(at: mark, of: members, unable: unable)
    for (member, report) in reports { tally.add(report, from: member) }
    return tally.result
  }
}
