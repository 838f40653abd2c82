import StreamDiffCore

/// The calls that move a channel and keep its marks right. A kill between any two leaves the last good version retained,
/// because the new mark precedes the move, and the old ones go last.
struct MovePlan: Sendable {
  private(set) var actions: [ReleaseMachine.Action] = []
  /// The last good version, if the table of tags has no space for its mark.
  private(set) var unretained: UInt64?

  /// - Parameter census: `nil` without reports. No version is then known to have failed, so none needs a mark.
  init(
    from position: ChannelPosition, to version: VersionLog.Version, as kind: ReleaseMachine.Move.Kind,
    by census: FleetCensus?, pacing: ReleaseMachine.Pacing?
  ) {
    let move = ReleaseMachine.Move(
      channel: position.channel, version: version.number, kind: kind, condition: position.condition,
      readIndex: position.index, pacing: pacing)
    let table = TagTable(position.versions)
    let withoutMarks =
      position.expendableMarks(forMoveTo: version.number).map(ReleaseMachine.Action.untag) + [.move(move)]
    // A rollback leaves the marks to the next release, so that it takes one call, unless they are in its way.
    guard let census, version.number > position.version ?? 0 else {
      let fits = census == nil || table.moving(position.channel, to: version.number).exceededLimit == nil
      actions = fits ? [.move(move)] : withoutMarks
      return
    }

    var wanted: UInt64?
    let good = position.lastGood(by: census)
    if good != position.current { wanted = (good ?? version).number }
    let own = ChannelMark(.before, version.number, on: position.channel)
    let marked = wanted.map { table.removing([own.tag]).moving(own.tag, to: $0) } ?? table
    guard marked.moving(position.channel, to: version.number).exceededLimit == nil else {
      if wanted != nil { unretained = good?.number }
      actions = withoutMarks
      return
    }
    let existing = position.find(.tag(own.tag))?.number
    if existing != nil, existing != wanted { actions.append(.untag(own.tag)) }
    if let wanted, existing != wanted { actions.append(.tag(own.tag, version: wanted)) }
    actions.append(.move(move))
    // A mark for a higher number belongs to a job that is about to move the channel.
    for mark in position.marks where mark.subject < version.number {
      // If a later release repeats the good content, its rollback has to go on from there.
      let isOfGoodContent =
        good != nil && position.find(.number(VersionNumber(mark.subject)))?.root == good?.root
      if mark.kind == .renewed || !isOfGoodContent { actions.append(.untag(mark.tag)) }
    }
  }

  /// Removes the mark of a candidate that the channel has never named.
  init(dropping version: VersionLog.Version, from position: ChannelPosition) {
    guard position.rollout?.candidate?.version != version.number else { return }
    actions = position.marks.filter { $0.subject == version.number }.map { .untag($0.tag) }
  }

  mutating func next() -> ReleaseMachine.Action? { actions.isEmpty ? nil : actions.removeFirst() }

  /// Leaves the old marks, because the new one could not be set.
  mutating func keepMarks() {
    actions.removeAll { if case .untag = $0 { true } else { false } }
  }
}
