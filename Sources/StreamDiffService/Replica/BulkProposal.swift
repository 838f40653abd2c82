import StreamDiffCore
import StreamDiffReplica
import Synchronization

/// Proposes one batch of a transfer in as many log entries as `BulkAdmission` requires, and joins their results.
final class BulkProposal: Sendable {
  /// Queues one entry. The completion runs exactly once if this returns, and never if it throws.
  typealias Submit =
    @Sendable (OperationBatch, PlacedPieces?, @escaping ProposalCompletion) async throws -> Void
  private typealias PartResult = Result<Applied, ReplicaError>

  private struct State {
    var results: [PartResult?] = []
    var pending: Int = 0
    /// Whether an entry has failed or was refused. No later one may be applied then.
    var isBroken: Bool = false
    var completion: ProposalCompletion?
  }

  private let admission: BulkAdmission?
  private let patcher: EntryPatcher?
  private let submit: Submit
  private let state: AsyncCondition<State> = AsyncCondition(State())

  init(on replica: Replica, patcher: EntryPatcher? = nil, submit: @escaping Submit) {
    admission = replica.bulk
    self.patcher = patcher
    self.submit = submit
  }

  /// Queues the next operations of the batch.
  func add(_ batch: OperationBatch, at places: PlacedPieces? = nil) async throws {
    guard !state.withLock(\.isBroken) else { return }
    guard let admission else { return try await submit(batch, places, nextCompletion()) }
    guard let patcher, !batch.usesDeadlines, var parts = await patcher.parts(of: batch) else {
      return try await add(unpatched: BatchPart(batch), at: places, admission)
    }
    while !parts.isEmpty, !state.withLock(\.isBroken) {
      let (part, patchBytes) = try await patcher.queueFirst(of: &parts, limit: admission.window.patchBytes)
      if let patchBytes {
        try await add(part, of: BulkSize(plain: patchBytes, compressed: patchBytes), at: places, admission)
      } else {
        try await add(unpatched: part, at: places, admission)
      }
    }
  }

  /// Waits for the results of all entries so far.
  func waitForEntries() async { await state.wait { $0.pending == 0 ? () : nil } }

  /// Calls `completion` when all entries have a result. Call it once, after every `add` has returned.
  func finish(_ completion: @escaping ProposalCompletion) { update { $0.completion = completion } }

  /// Waits for the result of the whole batch.
  func result() async throws -> Applied {
    try await withCheckedThrowingContinuation { continuation in finish { continuation.resume(with: $0) } }
  }

  private func add(unpatched whole: BatchPart, at places: PlacedPieces?, _ admission: BulkAdmission)
    async throws
  {
    var rest = whole
    repeat {
      let (part, size) = rest.removeCommand(upTo: admission.window.commandSize)
      try await add(part, of: size, at: places, admission)
    } while rest.count > 0
  }

  private func add(_ part: BatchPart, of size: BulkSize, at places: PlacedPieces?, _ admission: BulkAdmission)
    async throws
  {
    guard !state.withLock(\.isBroken) else { return }
    try await admission.admit(size, completion: nextCompletion()) {
      try await submit(part.batch, part.isWhole ? places : places?.part(part.range), $0)
    }
  }

  private func nextCompletion() -> ProposalCompletion {
    let number = state.withLock { state in
      state.results.append(nil)
      state.pending += 1
      return state.results.count - 1
    }
    return { [self] result in
      update { state in
        state.results[number] = result
        state.pending -= 1
        switch try? result.get().outcome {
        case nil, .refused?: state.isBroken = true
        default: break
        }
      }
    }
  }

  private func update(_ change: (inout State) -> Void) {
    let end: (ProposalCompletion, [PartResult])? = state.update { state in
      change(&state)
      guard state.pending == 0, let completion = state.completion.take() else { return nil }
      return (completion, state.results.compactMap(\.self))
    }
    guard let (completion, results) = end else { return }
    completion(results.dropFirst().reduce(results[0], Self.join))
  }

  /// The first failure or refusal stands for the batch.
  private static func join(_ earlier: PartResult, _ later: PartResult) -> PartResult {
    guard case .success(let first) = earlier else { return earlier }
    if case .refused = first.outcome { return earlier }
    guard case .success(var second) = later else { return later }
    second.outcome = first.outcome.followed(by: second.outcome)
    second.positions.merge(first.positions) { $1 }
    return .success(second)
  }
}
