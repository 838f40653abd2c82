import StreamDiffCore

extension EntryPoints {
  /// An origin with every field, as a former target sends it.
  static var mirrorOrigin: MirrorOrigin {
    let epoch = EpochID(high: 7, low: 8)
    var origin = MirrorOrigin(
      MirrorIdentity(DirectoryID(high: 3, low: 4)), keyspaceID: 5, kind: .plain, index: LogIndex(6))
    origin.root = KeyspacePosition.empty.root
    origin.epoch = epoch
    let number: [UInt8] = [2, 0, 0, 0, 0, 0, 0, 0]
    origin.past = MirrorPast(
      decoding: Array([number, [1, 0, 0, 0], epoch.bytes, number, number, number].joined()))
    origin.count = 9
    origin.carriesDeadlines = true
    origin.deadlines = DeadlineSummary(root: KeyspacePosition.empty.root, count: 2)
    origin.deletedCount = 1
    let session = SessionID(high: 1, low: 2)
    let record = MirrorRecord(
      of: origin, client: session, session: session, position: MirrorPosition(index: LogIndex(1), time: 0))
    var former = origin
    former.identity = MirrorIdentity(DirectoryID(high: 5, low: 6))
    origin.history = MirrorHistory(
      attaching: MirrorRecord(of: former, client: session, session: session, position: record.position))
    var history = MirrorHistory.receiving(origin, by: record, stored: nil)
    history.detach(with: KeyspacePosition.empty.root, at: LogIndex(3), isComplete: true)
    origin.history = history
    return origin
  }

  static let mirrorHistory = EntryPoint("mirror-history", seeds: { mirrorHistorySeeds }) { input, seen in
    if let page = MirrorHistoryPage(decoding: input) {
      seen.note(count: page.encode().count)
      try require(MirrorHistoryPage(decoding: page.encode()) == page, "a page changes when it is encoded")
    }
    if let page = MirrorPage<ChannelReceipts>(decoding: input) {
      try require(MirrorPage(decoding: page.encode()) == page, "receipts change when they are encoded")
    }
    if let provenance = ChannelProvenance(decoding: input) {
      try require(provenance.encode() == input, "a provenance changes when it is encoded")
    }
    if let past = MirrorPast(decoding: input) {
      seen.note(count: past.epochs.epochs.count)
      try require(past.encode() == input, "epochs change when they are encoded")
    }
  }

  private static var mirrorHistorySeeds: [[UInt8]] {
    let origin = mirrorOrigin
    var page = MirrorHistoryPage()
    if let history = origin.history { _ = page.store(history, for: 1, existing: []) }
    var (named, receipts, receiptPage) = (origin, ChannelReceipts(), MirrorPage<ChannelReceipts>())
    let stamp = ChannelStamp(version: 2, move: LogIndex(9))
    named.channel = .stable
    receipts.receive(named, at: stamp, in: origin.identity)
    _ = receiptPage.store(receipts, for: 1, existing: [])
    let provenance = ChannelProvenance(of: .stable, at: stamp, in: VersionLog(), receipts, nil)
    return [page.encode(), origin.past?.encode() ?? [], receiptPage.encode(), provenance.encode()]
  }
}
