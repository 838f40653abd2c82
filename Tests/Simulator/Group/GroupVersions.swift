import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Atomic pushes, reverts and tags in a simulated group. The clients poll, so each call of `push` does one step.
extension VirtualGroup {
  private typealias Pusher = VersionWorkload.Pusher
  private static let site = VersionWorkload.name

  package var versionCounts: [VersionEvent: Int] { versions?.counts ?? [:] }

  /// Any member that believes that it leads. The keyspace waits for the default one, which `alterState` then chooses.
  mutating func anyLeader() -> VirtualProcess? {
    members.compactMap(\.process)
      .filter { $0.replica.groupTime(at: .zero) != nil && $0.replica.store.keyspace(named: .default) != nil }
      .randomElement(using: &random)
  }

  private func command(_ action: VersionCommand.Action) -> Command {
    .version(VersionCommand(Self.site, action))
  }

  private func note(_ session: SessionID) -> VersionNote {
    VersionNote(session: session, time: 0, writer: "client")
  }

  private var kind: KeyspaceKind { versions?.kind ?? .plain }

  private mutating func randomPut() -> Operation {
    if kind == .directory {
      let piece = FilePiece(ofFile: random.below(6), using: &random)
      return Operation(key: piece.key, change: .put(value: piece.value))
    }
    let value = random.bytes(random.oneIn(8) ? UndoRecord.inlineBytes + 1 : random.below(2))
    return Operation(key: GroupClients.bytes(random.below(16)), change: .put(value: value))
  }

  /// Submits a command whose result does not matter.
  mutating func send(_ command: Command, to process: VirtualProcess) {
    let places = place(command, on: process)
    try? process.replica.submit(command, at: places, now: process.time(at: simulation.now)) { _ in }
    simulation.schedule(process)
  }

  // MARK: The operator

  mutating func changeVersions() throws {
    guard versions?.hasEnded == false else { return }
    simulation.add(.changeVersions, after: .milliseconds(random.below(600)))
    guard let leader = anyLeader(), let tag = VersionTag("tag\(random.below(2))") else { return }
    let retained = try leader.replica.store.storedVersions(of: Self.site)?.state.retained ?? []
    // Ordinary puts race with the first push. Afterwards they must have no effect.
    guard let number = retained.randomElement(using: &random), !random.oneIn(8) else {
      let put = try EncodedOperations([randomPut()])
      return send(.operations(OperationBatch(keyspace: Self.site, kind: kind, operations: put)), to: leader)
    }
    let action: VersionCommand.Action =
      switch random.below(10) {
      case 0: .discard(interrupts: random.oneIn(2))
      case 1: .tag(.number(number), tag, moves: true)
      case 2: .untag(tag)
      case 3: .keep(1 + random.below(4))
      case 4: changeOfStable(to: number)
      default: .revert(to: .number(number), .any, note(SessionID(high: 3, low: random.next())))
      }
    send(command(action), to: leader)
  }

  /// Releases, rollbacks and removals on both sides of the entry that raises the group to `FeatureLevel.ledger`, which the first
  /// amendment causes. The members' roots show whether they keep the same ledger and the same versions.
  private mutating func changeOfStable(to number: VersionNumber) -> VersionCommand.Action {
    let session = SessionID(high: 4, low: random.next())
    switch session.low % 8 {
    case 0: return .untag(.stable)
    case 1, 2:
      var ledger = ReleaseLedger()
      let root: Digest = SHA256.digest(session.bytes)
      ledger.add(.init(of: root, from: .canary, by: VersionLog.Move(from: nil, to: number.rawValue)))
      return .amend(LedgerAmendment(ledger))
    default: return .move(TagChange(.stable, to: .number(number), note: note(session)))
    }
  }

  // MARK: Pushes

  mutating func push(by client: Int) throws {
    guard var pusher = versions?.pushers[client], versions?.hasEnded == false else { return }
    if let call = pusher.call {
      switch call.answer.withLock({ $0 }) {
      case .success(let answer):
        pusher.call = nil
        if let process = members.compactMap(\.process).first(where: { $0.number == call.process }) {
          try proceed(&pusher, after: answer, on: process)
        } else {
          pusher.phase = .beginning
        }
      case nil where simulation.now < call.deadline: break
      case nil, .failure: (pusher.call, pusher.phase) = (nil, .beginning)
      }
    } else if let leader = anyLeader() {
      try begin(&pusher, on: leader)
    }
    let pause = if case .idle = pusher.phase { 1500 } else { pusher.call == nil ? 300 : 60 }
    versions?.pushers[client] = pusher
    simulation.add(.push(client: client), after: .milliseconds(1 + random.below(pause)))
  }

  /// Starts a push, or continues one after a failure.
  private mutating func begin(_ pusher: inout Pusher, on leader: VirtualProcess) throws {
    if case .idle = pusher.phase {
      // A push that is run again has the same source.
      for _ in 0..<(random.oneIn(3) ? 0 : 1 + random.below(10)) {
        let put = randomPut()
        if kind == .directory {
          pusher.source = pusher.source.filter { !FilePiece.shareFile($0.key, put.key) }
        }
        if case .put(let value) = put.change { pusher.source[put.key] = random.oneIn(4) ? nil : value }
      }
      pusher.session = SessionID(high: 2, low: random.next())
      pusher.resumes = false
      versions?.sources[VersionWorkload.root(of: pusher.source)] = pusher.source
    }
    pusher.phase = .beginning
    let store = leader.replica.store
    guard store.featureLevel >= .versions else { return send(.featureLevel(.versions), to: leader) }
    guard store.keyspace(named: Self.site.history) != nil else {
      return send(command(.enable(kind, note(pusher.session))), to: leader)
    }
    let identity = DraftIdentity(root: VersionWorkload.root(of: pusher.source), options: [])
    if try store.storedVersions(of: Self.site)?.state.draft?.identity == identity {
      versions?.count(.resumedDraft)
    }
    let opening = DraftOpening(
      session: pusher.session, resumes: pusher.resumes, kind: kind, writer: "client", identity: identity)
    call(command(.begin(opening)), by: &pusher, on: leader)
  }

  private mutating func proceed(
    _ pusher: inout Pusher, after answer: VersionWorkload.Answer, on process: VirtualProcess
  )
    throws
  {
    let root = VersionWorkload.root(of: pusher.source)
    switch (pusher.phase, answer.outcome) {
    case (.beginning, .opened(let record)):
      (pusher.resumes, pusher.fence, pusher.lastOrdinal) = (true, record.fence, record.lastOrdinal)
      let store = process.replica.store
      let changes =
        kind == .directory
        ? try Self.changesOfPieces(toReach: pusher.source, in: store)
        : try operations(toReach: pusher.source, in: store)
      try write(changes[...], by: &pusher, on: process)
    case (.writing(let rest), .advanced(let advance)):
      pusher.lastOrdinal = advance.record.lastOrdinal
      try write(rest, by: &pusher, on: process)
    case (.sealing, .none):
      // If the draft was discarded meanwhile, this is the root of something else, and apply has to refuse it.
      let publication = Publication(
        note: note(pusher.session), fence: pusher.fence, lastOrdinal: pusher.lastOrdinal,
        position: answer.position ?? .empty)
      pusher.phase = .publishing
      call(command(.publish(publication)), by: &pusher, on: process)
    case (_, .published(let version, _)):
      guard version.root == root else {
        throw Broken("a push was answered with \(version.number), which it did not send")
      }
      if case .beginning = pusher.phase { versions?.count(.foundVersion) }
      try versions?.saw(version)
      pusher.phase = .idle
    case (_, .refused(.version(_, .abandonedDraft))):
      versions?.count(.discard)
      send(command(.discard(interrupts: false)), to: process)
    case (_, .refused(.sessionUnknown)), (_, .refused(.sessionExpired)): pusher.phase = .idle
    case (_, .refused): pusher.phase = .beginning
    case (let phase, let outcome): throw Broken("a push that is \(phase) was answered with \(outcome)")
    }
  }

  private mutating func write(
    _ operations: ArraySlice<Operation>, by pusher: inout Pusher, on process: VirtualProcess
  )
    throws
  {
    if random.oneIn(12) {
      versions?.count(.killedClient)
      pusher.phase = .idle
      // The server notices that the connection is gone.
      return send(.leave(WriterLeave(Self.site, session: pusher.session, fence: pusher.fence)), to: process)
    }
    guard !operations.isEmpty else {
      pusher.phase = .sealing
      return call(.seal(Self.site), by: &pusher, on: process)
    }
    var count = 1 + random.below(3)
    // Three of the largest pieces do not fit a record of the small simulated segments.
    if try EncodedOperations(Array(operations.prefix(count))).bytes.count > 7200 { count -= 1 }
    let batch = OperationBatch(
      keyspace: Self.site, kind: kind, session: pusher.session, firstOrdinal: pusher.lastOrdinal + 1,
      fence: pusher.fence, operations: try EncodedOperations(Array(operations.prefix(count))))
    pusher.phase = .writing(operations.dropFirst(count))
    call(.draft(batch), by: &pusher, on: process)
  }

  private func operations(toReach source: VersionWorkload.Entries, in store: StateStore) throws -> [Operation]
  {
    let found = try store.keyspace(named: Self.site).map {
      try store.latestEntries().entries(in: $0, from: [], below: [.max], limit: .max)
    }
    let stored = VersionWorkload.Entries(uniqueKeysWithValues: (found ?? []).map { ($0.key, $0.value) })
    return Set(stored.keys).union(source.keys).filter { stored[$0] != source[$0] }
      .sorted { KeyOrder.precedes($0, $1) }
      .map { Operation(key: $0, change: source[$0].map { .put(value: $0) } ?? .delete) }
  }

  /// Reads no value, so that a push can replace a damaged piece. The key of a piece determines its value.
  private static func changesOfPieces(toReach source: VersionWorkload.Entries, in store: StateStore) throws
    -> [Operation]
  {
    let view = try store.view().stored
    let records = try view.keyspace(named: site).map { try view.digests(in: $0, ranges: [([], nil)]) } ?? []
    return Set(records.map(\.key)).symmetricDifference(source.keys).sorted { KeyOrder.precedes($0, $1) }
      .map { Operation(key: $0, change: source[$0].map { .put(value: $0) } ?? .delete) }
  }

  private mutating func call(_ command: Command, by pusher: inout Pusher, on process: VirtualProcess) {
    let answer = AsyncCondition<Result<VersionWorkload.Answer, ReplicaError>?>(nil)
    pusher.call = (answer, process.number, simulation.now + .seconds(2))
    let places = place(command, on: process)
    do throws(ReplicaError) {
      try process.replica.submit(command, at: places, now: process.time(at: simulation.now)) { result in
        let result = result.map { applied in
          let stored = applied.view?.stored
          let position = stored?.keyspace(named: Self.site).flatMap { try? stored?.position(of: $0) }
          return VersionWorkload.Answer(outcome: applied.outcome, position: position)
        }
        answer.withLock { $0 = result }
      }
    } catch {
      answer.withLock { $0 = .failure(error) }
    }
    simulation.schedule(process)
  }

  // MARK: Checks

  /// Reads a member's state as a pull, a watch and sometimes a snapshot would.
  mutating func checkVersions(of position: Int) throws {
    guard var workload = versions.take() else { return }
    defer { versions = workload }
    guard !workload.hasEnded, let store = members[position].process?.replica.store else { return }
    do {
      let view = try store.view()
      if try workload.check(view, using: &random) { workload.count(.readDuringDraft) }
      try workload.watch(view, of: position)
      guard random.oneIn(20), let snapshot = try snapshot(of: position) else { return }
      if try workload.check(try snapshot.view(), using: &random) { workload.count(.snapshotDuringDraft) }
    } catch let error as StorageError where isExpected(error, on: position) {
      // The member is not told, so that its own reads get to meet the damage.
    }
  }

  /// Counts what the end of a process interrupts.
  mutating func countInterruptedVersions(of position: Int, losesPower: Bool) {
    guard versions != nil, let store = members[position].process?.replica.store,
      let state = try? store.storedVersions(of: Self.site)?.state
    else { return }
    let hasJob = state.job != nil || state.pendingWork != nil
    if members[position].leads, state.draft != nil { versions?.count(.leaderEndedInDraft) }
    if members[position].leads, hasJob { versions?.count(.leaderEndedInJob) }
    if losesPower, hasJob || state.draft != nil { versions?.count(.powerCutInDraft) }
  }

  /// In a healed group without clients, the leader has finished all jobs and has every version that was seen.
  func checkSettledVersions(on leader: VirtualProcess) throws {
    guard let newest = versions?.roots.keys.max() else { return }
    guard let state = try leader.replica.store.storedVersions(of: Self.site)?.state, let head = state.head,
      head >= newest
    else { throw Broken("\(newest) was published and is lost") }
    guard state.job == nil, state.pendingWork == nil else {
      throw Broken("a healed leader leaves work undone")
    }
  }
}
