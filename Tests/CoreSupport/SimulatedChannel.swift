import StreamDiffCore

/// A server with one tag. A copy of the value is a backup.
struct SimulatedChannel {
  typealias Content = MachineReport.Content
  static let tag = VersionTag("stable")!

  /// The same for all servers that come from one another.
  let family: UInt64
  private(set) var versions: [VersionRecord] = []
  /// The simulation's time at which the tag got its version, and that of the latest restore from an export.
  private(set) var namedAt = 0
  private(set) var restoredAt = 0
  private var group: GroupID
  private var index = LogIndex(1)
  private var epochs: [(id: EpochID, start: LogIndex)] = []
  private var moves: [(move: VersionLog.Move, index: LogIndex)] = []
  private var restore: RestoreRecord?

  init(using random: inout SplitMix64) {
    family = random.next()
    group = GroupID(high: 1, low: random.next())
    elect(using: &random)
  }

  var target: Content? {
    versions.version(.tag(Self.tag)).map { Content(version: $0.number.rawValue, root: $0.root) }
  }

  var tagState: TagState {
    let latest = moves.suffix(VersionLimits.movesPerTag).reversed().map(\.move)
    return TagState(naming: target, moves: latest, hasAllMoves: latest.count < VersionLimits.movesPerTag)
  }

  var position: HistoryTrail.Position {
    let writers = epochs.map { id, start in
      (
        DisguisedRecord.epoch.name(id),
        KeyspaceWriter(session: SessionID(high: id.high, low: id.low), fence: start, name: "term 1 after 1")
      )
    }
    let history = EpochHistory(Dictionary(uniqueKeysWithValues: writers))
    var lineage = Lineage(history, restore: restore)
    lineage.naming = versions.version(.tag(Self.tag)).flatMap {
      .init(of: $0, in: .default, tag: (Self.tag, moves.last?.index), history, restore: restore)
    }
    return .init(HistoryID(group: group, epoch: epochs.last?.id), index: index, lineage: lineage)
  }

  func continues(_ trail: HistoryTrail) -> Bool {
    guard trail.history.group == group, let found = epochs.firstIndex(where: { $0.id == trail.history.epoch })
    else { return false }
    return trail.index < epochs.dropFirst(found + 1).first?.start ?? index + 1
  }

  mutating func elect(using random: inout SplitMix64) {
    index = index + 1
    epochs = (epochs + [(EpochID(high: 1, low: random.next()), index)]).suffix(EpochHistory.capacity)
  }

  /// - Parameter root: that of an earlier version, for a revert.
  mutating func publish(at time: Int, root: Digest? = nil) {
    let number = versions.last?.number.next ?? .first
    let note = VersionNote(session: SessionID(high: 1, low: 1), time: 0, writer: "")
    let content = KeyspacePosition(root: root ?? SHA256.digest(Array("\(time)".utf8)), entries: 1, bytes: 1)
    versions.append(VersionRecord(number: number, position: content, index: index + 1, note: note))
    move(to: number, at: time)
  }

  /// - Parameter number: `nil` removes the tag.
  mutating func move(to number: VersionNumber?, at time: Int) {
    guard number?.rawValue != target?.version else { return }
    (index, namedAt) = (index + 1, time)
    moves = number.map { moves + [(.init(from: target?.version, to: $0.rawValue), index)] } ?? []
    for each in versions.indices { versions[each].tags = versions[each].number == number ? [Self.tag] : [] }
  }

  mutating func restoreFromExport(at time: Int, using random: inout SplitMix64) {
    index = index.afterGap(using: &random)
    versions =
      TaggedHistory(of: versions, keep: 10)?.restored(
        after: LastVersion(number: 1000, time: 0), at: index, now: 0) ?? []
    restore = RestoreRecord(
      at: index, ancestors: [group.low] + epochs.reversed().map(\.id.low), versions: [.default: versions])
    (group, epochs, moves, restoredAt) = (GroupID(high: 1, low: random.next()), [], [], time)
    elect(using: &random)
  }

  mutating func forceNewGroup(at time: Int, using random: inout SplitMix64) {
    (index, group, restoredAt) = (index.afterGap(using: &random), GroupID(high: 1, low: random.next()), time)
    elect(using: &random)
  }
}
