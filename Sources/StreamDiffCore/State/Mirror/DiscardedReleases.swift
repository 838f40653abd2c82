extension MirrorOrigin {
  /// The withdrawals of the releases that an accepted loss takes off the target's channel.
  ///
  /// They are the channel's version, and those that it has first named after the two sites were last equal. The destination
  /// of a rollback is an earlier release, and stays good.
  /// - Parameters:
  ///   - versions: those that the target retains.
  ///   - moves: those of the target's channel, oldest first.
  ///   - note: describes the mirror's move.
  package func discardedReleases(
    among versions: [VersionRecord], after moves: [TagMove], of target: MirrorIdentity, by note: VersionNote
  ) -> ReleaseLedger {
    var ledger = ReleaseLedger()
    guard let channel, let current = versions.version(.tag(channel)) else { return ledger }
    let delivered: LogIndex = moves.last(where: \.note.isByMirror)?.index ?? .zero
    let received: LogIndex =
      provenance?.receipt.copies.first { target.matches($0.group) }?.stamp.move ?? .zero
    let lastEqual: LogIndex = max(delivered, received)
    let shared: Set<VersionNumber> = Set(moves.filter { $0.index <= lastEqual }.map(\.to))
    var discarded: Set<VersionNumber> = Set(moves.map(\.to)).subtracting(shared)
    if moves.last.map(VersionLog.Move.init)?.withdraws != true { discarded.insert(current.number) }
    for version in versions where discarded.contains(version.number) && version.root != root {
      let move = TagMove(from: version.number, to: version.number, index: .zero, note: note, isRollback: true)
      ledger.add(ReleaseLedger.Withdrawal(of: version.root, from: channel, by: VersionLog.Move(move)))
    }
    return ledger
  }
}
