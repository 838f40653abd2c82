import DequeModule
import StreamDiffCore
import Synchronization

/// Turns the sorted operations of one round into encoded batches.
///
///     operations ─▶ file order ─▶ batches ─▶ delta planner ─▶ wait for signatures ─▶ read values, match
///       ─▶ wait for fine signatures ─▶ encode
///
/// Values are held one batch at a time, except while a push waits for fine signatures. Without deltas, batches go straight to
/// the last step.
struct BatchPipeline {
  private enum Ready {
    case whole([PlannedOperation])
    case matched(DeltaEncoder.Matched, groupBytes: Int)
  }

  private let context: SendPlanner
  private let order: PoolState<FileOrder>
  private let encoder = PoolState(DeltaEncoder())
  /// `nil` if the receiver takes no groups.
  private var planner: DeltaPlanner?
  /// False for a receiver without content, whose groups can only repeat pieces.
  private let usesBase: Bool
  private var mayLookAhead: Bool
  private var waiting: Deque<(operations: [PlannedOperation], batch: DeltaBatch, request: Int?)> = []
  private var refining: Deque<(batch: Ready, request: Int?)> = []

  private var options: SenderOptions { context.options }

  init(_ context: SendPlanner, allowsGroups: Bool) {
    self.context = context
    order = PoolState(FileOrder(space: context.options.spool))
    usesBase = allowsGroups && context.peer()?.takesDeltas == true
    mayLookAhead = context.options.feed == nil
    let holdsPieces =
      allowsGroups && context.options.kind == .directory && context.adaptation.deltaEffort > .off
      && context.peer()?.takesHeldPieces == true
    guard usesBase || holdsPieces else { return }
    var files =
      switch options.rules.order {
      case .contentFirst: ChangedFiles(memory: SessionLimits.pushedChangesBytes)
      case .byKey:
        ChangedFiles(memory: SessionLimits.pulledChangesBytes, buffered: SessionLimits.unsyncedFiles)
      }
    if context.adaptation.deltaEffort == .off || !mayLookAhead || !usesBase { files.close() }
    planner = DeltaPlanner(
      files: options.kind == .directory ? files : nil, salt: .random(in: .min ... .max),
      overwrites: options.overwrites, hashBytes: options.blockHashBytes)
    if holdsPieces { planner?.repeats = RepeatedPieces() }
    if options.pullRequest != nil { planner?.expectMatches() }
  }

  /// Whether operations must wait for more of the comparison: the old path of a renamed file may come last, and so may a copy.
  var looksAhead: Bool {
    planner?.files?.isOpen == true
      || mayLookAhead && planner?.repeats?.looksAhead(with: context.adaptation.deltaEffort) == true
  }

  private var effort: DeltaEffort {
    planner == nil ? .off : min(context.adaptation.deltaEffort, usesBase ? .full : .renames)
  }

  /// Whether `send` may return before it has made batches of all its operations.
  var buffers: Bool { planner != nil || options.kind == .directory }

  /// Takes note of operations as the comparison finds them.
  mutating func observe(_ operations: [PlannedOperation]) {
    planner?.files?.add(operations)
    for operation in operations { planner?.repeats?.expect(operation) }
    // A link that turns out to be slow must not make a running transfer pause.
    mayLookAhead = looksAhead
  }

  mutating func stopLookingAhead() {
    planner?.files?.close()
    mayLookAhead = false
  }

  /// - Parameter dequeues: the operations leave the machine's queue with their batches. Not allowed if it `buffers`.
  mutating func send(_ operations: [PlannedOperation], dequeues: Bool = false) async throws {
    let adaptation = context.adaptation
    // Between replicas key order is faster to read and store, so it stays where neither a codec nor a delta would gain.
    let gains =
      adaptation.decision.settings.encoding != .plain || effort > .renames
    guard options.kind == .directory, options.feed == nil,
      gains || options.keepsFileOrder || !order.withLock({ $0.isEmpty })
    else {
      return try await makeBatches(operations, dequeues: dequeues)
    }
    order.withLock { $0.add(operations) }
    try await sendInFileOrder(isEnd: false)
  }

  /// Whether the operations fit one delta group, which a keyspace applies in one log entry.
  func canSendAtomically(_ operations: [PlannedOperation]) -> Bool {
    usesBase && operations.count <= DeltaLimits.operations
      && operations.reduce(0) { $0 + $1.maximumEncodedBytes } <= DeltaLimits.batchBytes
  }

  /// Sends operations as one delta group, after everything that is buffered.
  mutating func sendAtomically(_ operations: [PlannedOperation]) async throws {
    try await flush()
    // Without references to old values, the group is no larger than its operations.
    guard let batch = planner?.plan(operations, effort: .off) else {
      preconditionFailure("the receiver takes no groups")
    }
    options.onSend?(operations)
    try await match(batch, signatures: nil, groupBytes: .max)
    try await flush()
  }

  /// Sends everything that is buffered.
  mutating func flush() async throws {
    try await sendInFileOrder(isEnd: true)
    while !waiting.isEmpty { try await matchFirstWaiting() }
    while !refining.isEmpty { try await encodeFirstRefining() }
  }

  private mutating func sendInFileOrder(isEnd: Bool) async throws {
    while !order.withLock({ $0.isEmpty }) {
      let operations = try await context.pool.run { [order, source = context.source] in
        try order.withLock { try $0.take(isEnd: isEnd, read: source.readLists) }
      }
      guard !operations.isEmpty else { return }
      try await makeBatches(operations, dequeues: false)
    }
  }

  private mutating func makeBatches(_ operations: [PlannedOperation], dequeues: Bool) async throws {
    var rest = operations[...]
    while !rest.isEmpty {
      let effort = effort
      let limit = effort > .renames ? DeltaLimits.batchBytes : SessionLimits.batchBytes(forChunks: chunkBytes)
      let next = Self.takeBatch(
        from: &rest, bytes: limit, keepsFiles: effort > .renames && options.kind == .directory)
      options.onSend?(next)
      let usesTwoSizes = effort > .renames && refinement.usesTwoSizes
      planner?.refines = usesTwoSizes
      guard let batch = planner?.plan(next, effort: effort) else {
        try await sendWhole(next, dequeued: dequeues ? next.count : 0)
        continue
      }
      waiting.append((next, batch, context.signatures.request(batch.request)))
      while let first = waiting.first, let depth = planner?.pipelineDepth,
        first.request == nil || waiting.count >= depth
      {
        try await matchFirstWaiting()
      }
    }
  }

  /// Only for a push. A server sends to many receivers at once, and cannot spend the time and memory on each.
  private var refinement: DeltaRefinement {
    guard options.rules.order == .contentFirst, usesBase else { return DeltaRefinement() }
    return context.adaptation.deltaRefinement(changedBytes: Int(clamping: options.meter.plannedBytes.value))
  }

  private var chunkBytes: Int { context.adaptation.decision.settings.bytes }

  /// Large groups repeat fewer digests. But where chunks are small, the link may not carry much more at a time.
  private var groupBytes: Int {
    chunkBytes < TransferController.firstChunkBytes ? chunkBytes : DeltaLimits.batchBytes
  }

  /// Takes one operation at least.
  /// - Parameter keepsFiles: ends the batch between two files if possible, so that a list can refer to its pieces.
  private static func takeBatch(
    from rest: inout ArraySlice<PlannedOperation>, bytes limit: Int, keepsFiles: Bool
  )
    -> [PlannedOperation]
  {
    var bytes = 0
    var fitting = rest.prefix(SessionLimits.batchOperations).prefix { operation in
      bytes += operation.maximumEncodedBytes
      return bytes <= limit
    }
    if keepsFiles, fitting.endIndex < rest.endIndex {
      let split = DirectoryKey.path(of: rest[fitting.endIndex].key)
      if let last = fitting.lastIndex(where: { DirectoryKey.path(of: $0.key) != split }) {
        fitting = fitting[...last]
      }
    }
    let batch = Array(rest.prefix(max(1, fitting.count)))
    rest = rest.dropFirst(batch.count)
    return batch
  }

  private func sendWhole(_ operations: [PlannedOperation], dequeued: Int) async throws {
    await context.batches.waitForRoom()
    let encoded = try await context.pool.run { [context] in
      try EncodedOperations(
        reading: operations, from: context.source, deadlines: context.deadlines.carried,
        overwrites: context.options.overwrites)
    }
    await context.batches.put(.operations(encoded, dequeued: dequeued))
  }

  private mutating func matchFirstWaiting() async throws {
    let (operations, batch, request) = waiting.removeFirst()
    guard !batch.isOrdinary else { return try await enqueue(.whole(operations), request: nil) }
    let signatures = try await context.signatures.response(to: request)
    try await match(batch, signatures: signatures, groupBytes: groupBytes)
  }

  private mutating func match(_ batch: DeltaBatch, signatures: [UInt8]?, groupBytes: Int) async throws {
    if refining.isEmpty { await context.batches.waitForRoom() }
    let matched = try await context.pool.run { [encoder, source = context.source] in
      let values = try source.values(of: batch.keysToRead)
      return try encoder.withLock { try $0.match(batch, values: values, signatures: signatures) }
    }
    try await enqueue(
      .matched(matched, groupBytes: groupBytes), request: context.signatures.request(matched.request))
  }

  private mutating func enqueue(_ batch: Ready, request: Int?) async throws {
    refining.append((batch, request))
    while let first = refining.first,
      first.request.map(context.signatures.isAnswered) ?? true || refining.count >= DeltaLimits.refinedBatches
    {
      try await encodeFirstRefining()
    }
  }

  private mutating func encodeFirstRefining() async throws {
    let (batch, request) = refining.removeFirst()
    switch batch {
    case .whole(let operations): try await sendWhole(operations, dequeued: 0)
    case .matched(let matched, let groupBytes):
      let signatures = try await context.signatures.response(to: request)
      await context.batches.waitForRoom()
      let output = try await context.pool.run { [encoder, refinement] in
        try encoder.withLock {
          try $0.encode(
            matched, signatures: signatures, groupBytes: groupBytes, packingLevel: refinement.packingLevel,
            packingEffort: refinement.packingEffort)
        }
      }
      let leastShare = context.adaptation.leastDeltaShare
      planner?.record(output, leastShare: leastShare)
      await context.batches.put(.groups(output.groups, reusedBytes: output.reusedBytes))
    }
  }
}

/// State that a task lends to its jobs on a pool.
private final class PoolState<State: Sendable>: Sendable {
  private let state: Mutex<State>

  init(_ state: State) { self.state = Mutex(state) }

  func withLock<Value: Sendable>(_ body: (inout State) throws -> Value) rethrows -> Value {
    try state.withLock { try body(&$0) }
  }
}

extension SyncSource {
  fileprivate func values(of keys: [[UInt8]]) throws -> [[UInt8]] {
    guard !keys.isEmpty else { return [] }
    var values: [[UInt8]] = []
    try readValues(of: keys) { _, value in values.append(value.withUnsafeBytes { Array($0) }) }
    guard values.count == keys.count, values.allSatisfy({ $0.count <= Limits.valueBytes }) else {
      throw SyncLocalError(.sourceFailed, "the source gave other values than it announced")
    }
    return values
  }
}
