import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// `streamdiff.v1.Peer/Copy`: tells a member that needs a copy of the group's state what to become, and sends the records that are no
/// entries of keyspaces.
struct CopyService: Sendable {
  static let path = "/streamdiff.v1.Peer/Copy"
  private static let partBytes = 256 << 10
  /// Time between two steps of a `RepairTarget` that waits. Members fall silent without an event, so it has to poll.
  private static let pollInterval = Duration.milliseconds(5)

  let replica: Replica
  let pool: ReadPool

  var router: RPCRouter { RPCRouter([Self.path: .stream(copy)]) }

  @Sendable private func copy(_ stream: ServerStream) async throws {
    do {
      let bytes = try await stream.request()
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

  /// Carries out the steps of a `RepairTarget`.
  /// - Throws: `ReplicaError` where this replica does not lead.
  private func target() async throws -> (marked: MarkedViews.Marked, isJudged: Bool) {
    // A leader that cannot commit anything, since too many members wait for a copy, does not serve: but it has one.
    if replica.outlook.canCommit || replica.raft.role != .leader { try await replica.waitForLeader() }
    if let reason = replica.health.readRefusal { throw reason }
    var target = RepairTarget(now: replica.now)
    let mark = Mutex<Result<LogIndex, ReplicaError>?>(nil)
    while true {
      if let index = try mark.withLock({ $0.take() })?.get() { target.markApplied(at: index) }
      switch replica.nextStep(of: &target) {
      case .proposeMark:
        try await replica.submitWaiting(.mark) { result in mark.withLock { $0 = result.map(\.index) } }
      case .wait: try await Task.sleep(for: Self.pollInterval)
      case .offerAgreed(let index): return (try replica.marked(index), true)
      case .offerApplied: return (try await keepAppliedState(), false)
      case .refuse(let refusal):
        throw GRPCStatus(refusal == .disputed ? .failedPrecondition : .unavailable, refusal.rawValue)
      }
    }
  }

  private func keepAppliedState() async throws -> MarkedViews.Marked {
    let view = try await replica.appliedView(refreshing: nil)
    let marked = MarkedViews.Marked(root: try await pool.run { try view.groupRoot() }, view: view)
    replica.add(marked)
    return marked
  }
}

extension Replica {
  /// The state as it was at a mark.
  /// - Throws: FAILED_PRECONDITION if it is no longer kept, or cannot be trusted.
  func marked(_ mark: LogIndex) throws -> MarkedViews.Marked {
    if let withdrawal { throw withdrawal }
    guard let marked = find(mark) else {
      throw GRPCStatus(.failedPrecondition, "this member does not keep the state at entry \(mark.rawValue)")
    }
    return marked
  }
}
