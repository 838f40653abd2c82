/// What an unattended follower remembers of the server histories that it has followed.
package struct HistoryTrail: Hashable, Sendable {
  /// A server's present place in its history.
  package struct Position: Hashable, Sendable {
    package let history: HistoryID
    package let index: LogIndex
    package let lineage: Lineage

    /// - Parameter lineage: empty if the server has reported none.
    package init(_ history: HistoryID, index: LogIndex, lineage: Lineage = Lineage()) {
      var lineage = lineage
      if let epoch = history.epoch?.low, !lineage.epochs.contains(epoch) { lineage.epochs.append(epoch) }
      (self.history, self.index, self.lineage) = (history, index, lineage)
    }

    /// The position of a server that offers its rollout's candidate in place of the channel's version.
    package var offeringCandidate: Position {
      var offered = lineage
      offered.naming = lineage.candidate
      return Position(history, index: index, lineage: offered)
    }
  }

  /// How to treat a server that does not have the trail's end in its past.
  package enum Verdict: Sendable {
    case follow
    /// It was restored from a followed history, and still offers what the backup had.
    case restored
    /// Nothing shows that it comes from a followed history.
    case unrelated
    /// It was restored, and does not say from which history.
    case unknown
  }

  private static let maximumMarks: Int = 2 * EpochHistory.capacity
  private static let maximumGroups: Int = 8

  /// The end of the trail.
  package private(set) var history: HistoryID
  package private(set) var index: LogIndex
  /// The epochs and ancestors of all followed histories, the oldest first.
  private var marks: [Lineage.Mark] = []
  /// The followed groups, and the highest index that was seen in each.
  private var groups: [Lineage.Mark] = []
  private var highest: [UInt64] = []

  package init(_ position: Position, after earlier: HistoryTrail? = nil) {
    (history, index) = (position.history, position.index)
    let latest = position.lineage.ancestors + position.lineage.epochs
    marks = ((earlier?.marks ?? []).filter { !latest.contains($0) } + latest).suffix(Self.maximumMarks)
    let group = history.group.low
    let others = zip(earlier?.groups ?? [], earlier?.highest ?? []).filter { $0.0 != group }
      .suffix(Self.maximumGroups - 1)
    groups = others.map(\.0) + [group]
    highest = others.map(\.1) + [max(index.rawValue, earlier?.highestIndex(in: group) ?? 0)]
  }

  /// Uses no clock, because those of a restored server and of an unattended machine may both be wrong.
  /// - Parameter offersRunningRoot: whether following the server would leave the machine's content as it is.
  package func verdict(on server: Position, offersRunningRoot: Bool) -> Verdict {
    let lineage = server.lineage
    let seenIndex = highestIndex(in: server.history.group.low)
    let lastShared = lineage.epochs.lastIndex(where: marks.contains)
    let descends = lineage.ancestors.contains(where: (marks + groups).contains)
    guard seenIndex != nil || lastShared != nil || descends else {
      // Keyspaces without versions report no ancestors.
      let mayDescend = lineage.ancestors.isEmpty && server.index.followsRestore
      return mayDescend && offersRunningRoot ? .follow : mayDescend ? .unknown : .unrelated
    }
    if offersRunningRoot { return .follow }
    guard let naming = lineage.naming else { return .restored }
    // A group that a restore has replaced may come back, with versions from before that restore.
    let group = server.history.group
    let wasReplaced =
      group != history.group && (marks + groups).contains(group.low)
      && !lineage.ancestors.contains(history.group.low)
    if wasReplaced, naming.epoch != lineage.epochs.last { return .restored }
    if let seenIndex, naming.index.rawValue > seenIndex { return .follow }
    guard let lastShared else { return seenIndex == nil ? .follow : .restored }
    // A directory that is put back from a copy begins a new epoch when its server starts.
    return lineage.epochs[(lastShared + 1)...].contains { $0 == naming.epoch } ? .follow : .restored
  }

  private func highestIndex(in group: Lineage.Mark) -> UInt64? {
    groups.firstIndex(of: group).map { highest[$0] }
  }

  /// `history as text | index u64 LE | marks | groups | highest`
  package func encode() -> [UInt8] {
    "\(history)".encodedText + [UInt8](littleEndian: index.rawValue)
      + [marks, groups, highest].flatMap(\.encodedMarks)
  }

  package init?(reading reader: inout LittleEndianReader) {
    guard let history = reader.text(.u16).flatMap(HistoryID.init), let index = reader.u64(),
      let marks = reader.list(.u16, { $0.u64() }),
      let groups = reader.list(.u16, { $0.u64() }), let highest = reader.list(.u16, { $0.u64() }),
      groups.count == highest.count
    else { return nil }
    (self.history, self.index) = (history, LogIndex(index))
    (self.marks, self.groups, self.highest) = (marks, groups, highest)
  }
}
