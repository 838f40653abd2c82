import StreamDiffCore

/// Writes the operations of a decoded patch into a draft.
///
/// They use up ordinals of the push's session, of which the client knows nothing. If it compares after all, its own operations
/// follow behind them.
final class PatchedDraft: PatchDraft {
  private struct State {
    var operations: UInt64 = 0
    var runsInFlight: Int = 0
    /// Whether the sink has yet to accept the last run.
    var isAdding: Bool = false
    var failure: (any Error)?
  }

  private let writer: DraftWriter
  private let lastOrdinal: Ordinal
  private let state: AsyncCondition<State> = AsyncCondition(State())

  /// - Parameter lastOrdinal: the one in the hello to the client.
  init(_ writer: DraftWriter, after lastOrdinal: Ordinal) {
    self.writer = writer
    self.lastOrdinal = lastOrdinal
  }

  /// A run of the client, with the ordinals that it has in the log.
  func renumbering(_ run: OperationRun) -> OperationRun {
    var run = run
    run.firstOrdinal = run.firstOrdinal + state.withLock(\.operations)
    return run
  }

  /// The sink checks and queues the operations while the decoder goes on, so the next call reports their failure.
  func add(_ operations: EncodedOperations) async throws {
    await state.wait { $0.isAdding ? nil : () }
    let earlier: UInt64 = try state.withLock { state in
      if let failure = state.failure { throw failure }
      state.runsInFlight += 1
      state.isAdding = true
      defer { state.operations += UInt64(operations.count) }
      return state.operations
    }
    let run = OperationRun(firstOrdinal: lastOrdinal + earlier + 1, operations: operations)
    Task {
      writer.shareSync()
      do { try await writer.apply(run) { self.finished($0) } } catch { finished(.failure(error)) }
      state.update { $0.isAdding = false }
    }
  }

  func content() async throws -> LayeredSource.Base {
    try await state.waitUnlessCancelled { $0.isAdding ? nil : () }
    await writer.flush()
    try await state.waitUnlessCancelled { $0.runsInFlight == 0 ? () : nil }
    if let failure = state.withLock({ $0.failure }) { throw failure }
    return try ReplicaContent(stored: try await writer.view(), keyspace: writer.keyspace)
  }

  private func finished(_ result: Result<AppliedRun, any Error>) {
    state.update { state in
      state.runsInFlight -= 1
      if case .failure(let error) = result, state.failure == nil { state.failure = error }
    }
  }
}
