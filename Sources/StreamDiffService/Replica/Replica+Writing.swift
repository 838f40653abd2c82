public import StreamDiffCore
public import StreamDiffReplica
import StreamDiffTransport

/// Proposes commands.
extension Replica {
  /// Queues a command, or throws at once why it cannot. `completion` runs exactly once if this returns, and never if
  /// it throws. Commands of one caller are applied in the order of the calls.
  public func submit(_ command: Command, completion: @escaping ProposalCompletion) throws(ReplicaError) {
    try submit(command, at: nil, completion: completion)
  }

  /// - Parameter places: what `place` has returned for the command's batch.
  func submit(
    _ command: Command, at places: PlacedPieces?, wakesLog: Bool = true,
    completion: @escaping ProposalCompletion
  )
    throws(ReplicaError)
  {
    if let stallRefusal { throw stallRefusal }
    let now = ContinuousClock.now
    let completion = counters.latencies?.timing(completion, since: now) ?? completion
    try parts.submit(
      command, at: places, wakesLog: wakesLog, now: start.duration(to: now), completion: completion)
  }

  /// Queues a command as `submit` does, but waits for a leader, and while too many are queued.
  public func submitWaiting(_ command: Command, completion: @escaping ProposalCompletion) async throws {
    try await submitWaiting(command, at: nil, completion: completion)
  }

  func submitWaiting(
    _ command: Command, at places: PlacedPieces?, wakesLog: Bool = true,
    completion: @escaping ProposalCompletion
  )
    async throws
  {
    try await requireLeadership()
    while true {
      do throws(ReplicaError) {
        return try submit(command, at: places, wakesLog: wakesLog, completion: completion)
      } catch {
        guard error.code == .overloaded else { throw error }
        await waitForRoom()
      }
    }
  }

  /// Proposes a command and waits until it is applied.
  public func propose(_ command: Command) async throws -> Applied {
    try await requireLeadership()
    while true {
      do {
        return try await withCheckedThrowingContinuation { continuation in
          do throws(ReplicaError) {
            try submit(command) { [bulk, start = ContinuousClock.now] result in
              if case .success = result { bulk?.committedOther(in: .now - start) }
              continuation.resume(with: result)
            }
          } catch {
            continuation.resume(throwing: error)
          }
        }
      } catch let error as ReplicaError where error.code == .overloaded {
        // The inbox refused it: completions never fail with this code.
        await waitForRoom()
      }
    }
  }

  /// Proposes bulk data in entries that delay other writes little, and waits until all are applied.
  /// - Parameter command: makes the entry for a part of the batch.
  func propose(
    bulk batch: OperationBatch,
    as command: @escaping @Sendable (OperationBatch) -> Command = { .operations($0) }
  ) async throws -> Applied {
    let proposal = BulkProposal(on: self) { [self] in
      try await submitWaiting(command($0), at: $1, completion: $2)
    }
    try await proposal.add(batch)
    return try await proposal.result()
  }

  /// Returns when there was room a moment ago, or the replica accepts nothing more.
  private func waitForRoom() async {
    // Read before the inbox is looked at: whoever empties it after that changes the count later.
    let count = takings.withLock { $0 }
    guard parts.isFull else { return }
    await takings.wait { $0 == count ? nil : () }
  }
}
