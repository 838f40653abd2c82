import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Peer/Copy`: tells a member that needs a copy of the group's state what to become, and sends the records that are no
/// entries of keyspaces.
struct CopyService: Sendable {
  static let path = "/streamdiff.v1.Peer/Copy"
  private static let partBytes = 256 << 10
  /// Refreshing the trees of large keyspaces takes a while.
  private static let patience = Duration.seconds(100)
  /// Time between two looks whether the group can still agree.
  private static let look = Duration.seconds(1)

  let replica: Replica
  let pool: ReadPool

  var router: RPCRouter { RPCRouter([Self.path: .stream(copy)]) }

  @Sendable private func copy(_ stream: ServerStream) async throws {
    do {
      guard let bytes = try await stream.next() else {
        throw GRPCStatus(.invalidArgument, "the stream ended without a request")
      }
      let request = try CopyRequest(decoding: bytes)
      let isNew = request.mark == .zero
      let (marked, isJudged) = isNew ? try await target() : (try replica.marked(request.mark), true)
      var part = CopyPart()
      part.target = RootReport(marked.root, isUnjudged: !isJudged)
      var last: [UInt8]?
      repeat {
        part.records = try await pool.run { [last] in
          try marked.view.commonRecords(after: last, maximumBytes: Self.partBytes)
        }
        last = part.records.last?.key
        try await stream.send(part.encode())
        part = CopyPart()
      } while last != nil
    } catch {
      if error is StorageError { replica.noteDamage(error) }
      throw RPCError(mapping: error)
    }
  }

  /// Has the group agree on its state now. Where too few members are whole for that, it is what this leader has applied.
  /// - Throws: `ReplicaError` where this replica does not lead.
  private func target() async throws -> (marked: MarkedViews.Marked, isJudged: Bool) {
    // A leader that cannot commit anything, since too many members wait for a copy, does not serve: but it has one.
    if canCommit || replica.raft.role != .leader { try await replica.waitForLeader() }
    if let withdrawal = replica.withdrawal { throw withdrawal }
    guard replica.canMark else {
      throw GRPCStatus(
        .failedPrecondition, "a member of this group runs a release that cannot compare whole states")
    }
    if canCommit, let marked = try await agreed() { return (marked, true) }
    let view = try await withCheckedThrowingContinuation { continuation in
      replica.refreshedView(of: nil) { continuation.resume(with: $0) }
    }
    let marked = MarkedViews.Marked(root: try await pool.run { try view.groupRoot() }, view: view)
    replica.add(marked)
    return (marked, false)
  }

  private var canCommit: Bool { replica.outlook.canCommit }

  /// - Returns: `nil` if too few members can say what is right, and none of them contradicts this one.
  private func agreed() async throws -> MarkedViews.Marked? {
    guard let mark = try await mark() else { return nil }
    let deadline = ContinuousClock.now + Self.patience
    while canCommit {
      let agreement = replica.agreement.withLock { $0 }
      // A later mark does as well.
      if let verdict = agreement.verdict, verdict.entry.index >= mark,
        let marked = try? replica.marked(verdict.entry.index)
      {
        guard marked.root == verdict else {
          throw GRPCStatus(.unavailable, "this replica needs a copy itself")
        }
        return marked
      }
      guard .now < deadline else {
        throw GRPCStatus(
          .unavailable, "the group has not agreed on its state at entry \(mark.rawValue): try again")
      }
      if agreement.mark.index >= mark {
        let unable = replica.outlook.unable
        switch agreement.tally(unable: unable) {
        case .open where agreement.isComplete(unable: unable): return nil
        case .disputed:
          throw GRPCStatus(
            .failedPrecondition, "the members' states differ, and no majority says which is right")
        case .open, .agreed: break
        }
      }
      await wait(for: replica.agreement) {
        $0.verdict == agreement.verdict && $0.reports == agreement.reports ? nil : ()
      }
      try Task.checkCancellation()
    }
    return nil
  }

  /// Writes a mark into the log.
  /// - Returns: its index; `nil` as soon as too few members answer to commit it. A member that died a moment ago still counts at first.
  private func mark() async throws -> LogIndex? {
    let outcome = AsyncCondition<Result<LogIndex, any Error>?>(nil)
    Task {
      do {
        let index = try await replica.propose(.mark).index
        outcome.update { $0 = .success(index) }
      } catch {
        outcome.update { $0 = .failure(error) }
      }
    }
    while canCommit {
      if let outcome = outcome.withLock({ $0 }) { return try outcome.get() }
      await wait(for: outcome) { $0 == nil ? nil : () }
      try Task.checkCancellation()
    }
    return nil
  }

  /// Waits until `body` returns a value, but not for longer than the time between two looks.
  private func wait<State>(
    for condition: AsyncCondition<State>, _ body: @escaping @Sendable (inout State) -> Void?
  ) async {
    await withTaskGroup(of: Void.self) { group in
      group.addTask { _ = try? await condition.waitUnlessCancelled(body) }
      group.addTask { try? await Task.sleep(for: Self.look) }
      await group.next()
      group.cancelAll()
    }
  }
}

extension Replica {
  /// The state as it was at a mark.
  /// - Throws: FAILED_PRECONDITION if it is no longer kept, or cannot be trusted.
  func marked(_ mark: LogIndex) throws -> MarkedViews.Marked {
    if let withdrawal { throw withdrawal }
    guard let marked = find(mark) else {
      throw GRPCStatus(.failedPrecondition, "this replica does not keep the state at entry \(mark.rawValue)")
    }
    return marked
  }
}
