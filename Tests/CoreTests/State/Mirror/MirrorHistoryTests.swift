import StreamDiffCore
import Testing

@Suite struct MirrorHistoryTests {
  private static func group(_ number: UInt64) -> GroupID { GroupID(high: 0, low: number) }
  private static func epoch(_ number: UInt64) -> EpochID { EpochID(high: 1, low: number) }
  private static func root(_ text: String) -> Digest { SHA256.digest(Array(text.utf8)) }

  /// Each pair is an epoch and its first index.
  private static func epochs(_ starts: [(UInt64, UInt64)]) -> EpochHistory {
    var writers: [KeyspaceName: KeyspaceWriter] = [:]
    for (number, (id, start)) in starts.enumerated() {
      let previous = Term(UInt64(number))
      guard case .openSession(let opening) = Epoch.opening(epoch(id), term: previous.next, after: previous),
        let request = opening.writes
      else { preconditionFailure("an epoch opens a writing session") }
      writers[request.keyspace] = KeyspaceWriter(
        session: opening.id, fence: LogIndex(start), name: request.writer)
    }
    return EpochHistory(writers)
  }

  private static func origin(
    _ id: UInt64, at index: UInt64, holding content: String = "newer",
    epochs starts: [(UInt64, UInt64)]? = nil,
    history: MirrorHistory? = nil
  ) -> MirrorOrigin {
    let starts = starts ?? [(id, 1)]
    var origin = MirrorOrigin(
      MirrorIdentity(group: group(id)), keyspaceID: 1, kind: .plain, index: LogIndex(index))
    origin.root = root(content)
    origin.epoch = epochs(starts).epoch(at: origin.index)
    origin.past = MirrorPast(epochs(starts), term: Term(UInt64(starts.count)))
    origin.history = history
    return origin
  }

  private static func record(of origin: MirrorOrigin, at index: UInt64, session: UInt64 = 1) -> MirrorRecord {
    MirrorRecord(
      of: origin, client: SessionID(high: 1, low: 1), session: SessionID(high: 2, low: session),
      position: MirrorPosition(index: LogIndex(index), time: 0))
  }

  private static func target(
    _ id: UInt64, holding content: String, record: MirrorRecord? = nil, history: MirrorHistory? = nil,
    epoch number: UInt64? = nil
  ) -> MirrorTargetState {
    MirrorTargetState(
      MirrorIdentity(group: group(id)), epochs: epochs([(number ?? id, 1)]), record: record, history: history,
      root: root(content))
  }

  /// The history of a target that followed group 1 from index 10, and was detached at `index`.
  private static func detached(
    at index: UInt64 = 50, holding content: String? = "copied", upstream: [UInt64] = []
  ) -> MirrorHistory {
    var first = origin(1, at: 10)
    first.upstream = upstream.map(group)
    let stored = MirrorHistory.receiving(first, by: record(of: first, at: 0), stored: nil)
    var history = MirrorHistory.current(stored, record: record(of: first, at: index)) ?? stored
    if let content { history.detach(with: root(content), at: LogIndex(50)) }
    return history
  }

  struct Case: Sendable, CustomTestStringConvertible {
    let testDescription: String
    let target: MirrorTargetState
    let origin: MirrorOrigin
    /// A part of the refusal; `nil` if the copy loses nothing.
    let loss: String?

    init(_ name: String, _ target: MirrorTargetState, _ origin: MirrorOrigin, _ loss: String?) {
      testDescription = name
      self.target = target
      self.origin = origin
      self.loss = loss
    }
  }

  private static func firstCopies() -> [Case] {
    let unchanged = target(2, holding: "copied", history: detached())
    let written = target(2, holding: "written", history: detached())
    let promoted = origin(2, at: 9, history: detached())
    let claimed = target(
      2, holding: "written", record: record(of: origin(1, at: 60), at: 0), history: detached())
    var forced = origin(3, at: 1 << 52, epochs: [(1, 1), (7, 1 << 51)])
    forced.past = MirrorPast(epochs([(1, 1)]), term: Term(2))
    let second = MirrorHistory.receiving(promoted, by: record(of: promoted, at: 0), stored: nil)
    let descendant = origin(3, at: 9, history: MirrorHistory(decoding: second.encode()))
    var empty = target(2, holding: "")
    empty.root = KeyspacePosition.empty.root
    return [
      Case("forced source that cannot show its end", unchanged, forced, "forced"),
      Case("planned failback after two handovers", target(1, holding: "copied"), descendant, nil),
      Case("unsent writes after two handovers", target(1, holding: "unsent"), descendant, "has writes"),
      Case("unrelated groups", target(2, holding: "own"), origin(1, at: 60), "other content"),
      Case("unrelated groups with equal content", target(2, holding: "newer"), origin(1, at: 60), nil),
      Case("empty target", empty, origin(1, at: 60), nil),
      Case("restart without writes", unchanged, origin(1, at: 60), nil),
      Case("restart after writes", written, origin(1, at: 60), "was written"),
      Case("another source after writes", written, origin(3, at: 60), "was written"),
      Case("attached, but nothing copied", claimed, origin(1, at: 60), "was written"),
      Case("equal content", written, origin(1, at: 60, holding: "written"), nil),
      Case(
        "a write restores what the source once copied", target(1, holding: "written", history: detached()),
        origin(2, at: 60, history: detached(at: 49, holding: "written")), "was written"),
      Case("switch back", written, origin(1, at: 60, history: detached(holding: "written")), nil),
      Case(
        "detached without a record", target(2, holding: "copied", history: detached(holding: nil)),
        origin(1, at: 60),
        "no record"),
      Case("lower index", unchanged, origin(1, at: 49), "lower than"),
      Case(
        "rolled back and passed", unchanged, origin(1, at: 60, epochs: [(1, 1), (7, 30)]), "another history"),
      Case("restarted source", unchanged, origin(1, at: 60, epochs: [(1, 1), (7, 51)]), nil),
      Case("another source without writes", unchanged, origin(3, at: 60), "other content"),
      Case("restored source", unchanged, origin(3, at: 1 << 52), "restored"),
      Case(
        "forced source with all writes", unchanged, origin(3, at: 1 << 52, epochs: [(1, 1), (7, 51)]), nil),
      Case(
        "sibling that is ahead", unchanged, origin(3, at: 9, history: detached(at: 51, holding: "more")), nil),
      Case(
        "sibling that is behind", unchanged, origin(3, at: 9, history: detached(at: 49, holding: "less")),
        "only up to"),
      Case("planned failback", target(1, holding: "copied"), promoted, nil),
      Case("failback over unsent writes", target(1, holding: "unsent"), promoted, "has writes"),
      Case("failback to a forced group", target(8, holding: "unsent", epoch: 1), promoted, "has writes"),
      Case(
        "failback along a chain", target(5, holding: "unsent"),
        origin(2, at: 9, history: detached(upstream: [5])),
        "has writes"),
      Case("promoted source, unrelated target", target(3, holding: "own"), promoted, "other content"),
    ]
  }

  @Test(
    "a first copy is refused only if it erases writes that the source never received",
    arguments: firstCopies())
  func firstCopy(_ example: Case) {
    let loss = example.target.loss(copying: example.origin)
    #expect(
      loss.map { $0.contains(example.loss ?? "no loss") } ?? (example.loss == nil), "\(loss ?? "no loss")")
  }

  @Test("the anchor follows the position only while the record has the session that stored it")
  func anchor() {
    let first = Self.origin(1, at: 10)
    let stored = MirrorHistory.receiving(first, by: Self.record(of: first, at: 0), stored: nil)
    let later = Self.record(of: first, at: 50)
    #expect(MirrorHistory.receiving(Self.origin(1, at: 55), by: later, stored: stored) == stored)

    let forked = Self.origin(1, at: 60, epochs: [(1, 1), (7, 30)])
    let following = Self.target(2, holding: "copied", record: later, history: stored)
    #expect(following.loss(copying: forked)?.contains("another history") == true)
    // A leader that stores no histories has continued into the next epoch.
    let continued = Self.record(of: first, at: 50, session: 2)
    #expect(
      Self.target(2, holding: "copied", record: continued, history: stored).loss(copying: forked) == nil)
  }

  @Test("a takeover is no rollback, although the running mirror has passed its first origin")
  func takeover() {
    let stale = Self.origin(1, at: 40)
    let record = Self.record(of: stale, at: 50)
    let history = MirrorHistory.receiving(stale, by: record, stored: nil)
    let target = Self.target(2, holding: "copied", record: record, history: history)
    #expect(target.loss(copying: target.updated(stale)) == nil)
    let restarted = Self.origin(1, at: 40, epochs: [(1, 1), (7, 30)])
    #expect(target.loss(copying: target.updated(restarted))?.contains("lower than") == true)
  }

  @Test("different roots are repaired only if the source shows that it was not rolled back")
  func differentRoots() {
    var origin = Self.origin(1, at: 60)
    let record = Self.record(of: origin, at: 50)
    let history = MirrorHistory.receiving(origin, by: record, stored: nil)
    let target = Self.target(2, holding: "copied", record: record, history: history)
    #expect(target.loss(copying: origin, rootsDiffered: true) == nil)
    origin.past = nil
    #expect(target.loss(copying: origin) == nil)
    #expect(target.loss(copying: origin, rootsDiffered: true)?.contains("rollback") == true)
  }

  @Test("a source that has forgotten the target's epoch is refused")
  func forgottenEpoch() {
    let starts: [(UInt64, UInt64)] = (100..<100 + UInt64(EpochHistory.capacity)).map { ($0, $0) }
    let target = Self.target(2, holding: "copied", history: Self.detached())
    #expect(target.loss(copying: Self.origin(1, at: 999, epochs: starts))?.contains("cannot show") == true)
  }

  @Test("a page has these bytes, under a disguised key")
  func goldenBytes() {
    var page = MirrorHistoryPage()
    #expect(page.store(Self.detached(), for: 65, existing: [65]).isEmpty)
    let index: [UInt8] = [50, 0, 0, 0, 0, 0, 0, 0]
    let parts: [[UInt8]] = [
      [1, 65, 0, 0, 0, 93, 0, 5], index, [1, 0, 0, 0], index, Self.epoch(1).bytes, Self.root("copied").bytes,
      index,
      Self.group(1).bytes,
    ]
    #expect(page.encode() == Array(parts.joined()))
    #expect(MirrorHistoryPage(decoding: page.encode()) == page)
    #expect(
      MirrorHistoryPage.key(of: 65) == ControlKey(kind: .zones, keyspace: KeyspaceName(".mirror-history.1")))
  }

  @Test("a page removes dropped keyspaces, and a full one reports what it forgets")
  func fullPage() {
    var page = MirrorHistoryPage()
    let existing = Set<UInt32>(1...120).subtracting([2])
    _ = page.store(Self.detached(), for: 2, existing: [2])
    _ = page.store(Self.detached(holding: nil), for: 1, existing: [1, 2])
    let forgotten = (UInt32(3)...120).flatMap { page.store(Self.detached(), for: $0, existing: existing) }
    #expect(page.encode().count <= ControlTable.valueBytes)
    #expect(forgotten == Array(UInt32(3)...38))
    #expect(page[1] != nil && page[2] == nil && page[39] != nil)
  }

  @Test("content with other deadlines is other content")
  func deadlinesAreContent() {
    let deadlines = DeadlineSummary(root: Self.root("deadlines"), count: 1)
    var target = Self.target(2, holding: "copied", history: Self.detached())
    target.root = target.root.including(deadlines)
    var origin = Self.origin(1, at: 60, holding: "copied")
    #expect(target.loss(copying: origin)?.contains("was written") == true)
    origin.deadlines = deadlines
    #expect(target.loss(copying: origin) == nil)
  }

  @Test("a former source looks past its expiry only from a complete round in its own history")
  func contentBeforeExpiry() {
    func indexes(group: UInt64 = 1, epoch: UInt64 = 1, isComplete: Bool = true) -> [LogIndex] {
      var history = Self.detached(at: 40, holding: nil)
      history.detach(with: Self.root("copied"), at: LogIndex(7), isComplete: isComplete)
      let origin = Self.origin(2, at: 9, history: MirrorHistory(decoding: history.encode()))
      return Self.target(group, holding: "less", epoch: epoch).recordedContents(copying: origin).map(\.index)
    }
    #expect(indexes() == [LogIndex(40)])
    #expect(indexes(isComplete: false) == [])
    #expect(indexes(epoch: 5) == [], "it was rolled back")
    #expect(indexes(group: 3) == [])
  }

  @Test(
    "an attached mirror follows a forced survivor only if that has all it has received",
    arguments: [50, 51] as [UInt64])
  func survivor(received: UInt64) {
    let first = Self.origin(1, at: 10)
    let stored = MirrorHistory.receiving(first, by: Self.record(of: first, at: 0), stored: nil)
    let target = Self.target(
      9, holding: "copied", record: Self.record(of: first, at: received), history: stored)
    let survivor = Self.origin(2, at: 1 << 41, epochs: [(1, 1), (2, 51), (3, 1 << 41)])
    #expect((target.loss(copying: survivor) == nil) == (received == 50))
    #expect(target.loss(copying: Self.origin(2, at: 1 << 41))?.contains("another identity") == true)
  }
}
