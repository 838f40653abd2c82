public import StreamDiffCore

/// Work of a sender's machine, done in order.
enum SendWork: Sendable {
  case plan([PlannedOperation], round: Int)
  case seal
}

/// Operations ready to be cut into chunks.
enum SendBatch: Sendable {
  /// - Parameter dequeued: how many planned operations leave the machine's queue with these.
  case operations(EncodedOperations, dequeued: Int)
  case groups([DeltaGroup], reusedBytes: Int)
  /// An encoded `ChangeOutline`.
  case outline([UInt8])
  case seal
}

/// Turns planned operations into encoded ones: sorts them, and reads their values batch by batch on the pool, always one
/// batch ahead of the task that sends them.
struct SendPlanner: Sendable {
  /// Decisions on operations, since the last ones.
  struct Progress: Sendable {
    /// Operations that leave the machine's queue without a batch, or before theirs.
    var dequeued: Int
    /// Operations that the caller does not want.
    var skipped: Int
    /// Operations that are sent, now or later.
    var selected: Int
    /// Operations that are sent although the comparison did not plan them.
    var added = 0
  }

  let source: any SyncSource
  let options: SenderOptions
  let pool: ReadPool
  let batches: BoundedChannel<SendBatch>
  let adaptation: SenderAdaptation
  let signatures: SignatureExchange
  let deadlines: SenderDeadlines
  /// The receiver's hello, which is known before the first work arrives.
  let peer: @Sendable () -> Hello?

  /// - Parameters:
  ///   - entries: how many the receiver holds now.
  ///   - decided: called after each decision.
  func run(
    _ work: AsyncStream<SendWork>, entries: @Sendable () -> Int, decided: @Sendable (Progress) -> Void
  ) async throws {
    // Each batch is read on the pool. Staying there saves two changes of thread for each.
    try await withTaskExecutorPreference(pool) { try await plan(work, entries: entries, decided: decided) }
  }

  private func plan(
    _ work: AsyncStream<SendWork>, entries: @Sendable () -> Int, decided: @Sendable (Progress) -> Void
  ) async throws {
    var open: Round?
    var isOutlineDue = options.pullRequest?.wantsOutline == true
    for await item in work {
      if open == nil { options.meter.stage.beginRound(of: options.meter) }
      var round = open.take() ?? makeRound(entries())
      if exchange(&isOutlineDue, with: false) { round.outline = ChangeOutline() }
      switch item {
      case .plan(let planned, let number):
        round.number = number
        let operations = try await deadlines.select(planned, round: number, on: pool)
        if number == 1 { round.review.countUncreated(among: planned, selected: operations) }
        var sorted = try round.review.sort(operations, entries: entries(), around: deadlines)
        sorted.skipped += planned.count - operations.count
        report(sorted, round: number)
        round.pipeline.observe(operations)
        await outline(operations, &round)
        let waits = mustWait(entries())
        let dequeues =
          !waits && round.outline == nil && !round.pipeline.buffers && sorted.now.allSatisfy(\.isNew)
        decided(
          Progress(
            dequeued: planned.count - (dequeues ? sorted.now.count : 0), skipped: sorted.skipped,
            selected: sorted.selected))
        try await take(sorted, waits: waits, dequeues: dequeues, &round)
        open = round
      case .seal:
        try await finish(&round, entries(), decided)
        options.meter.stage.endComparison(of: options.meter)
        round.outline?.isLast = true
        if let last = round.outline.take() { await batches.put(.outline(last.encoded)) }
        try await sendHeld(&round, decided)
        for var operations in round.later {
          try await operations.takeAll(on: pool) { try await round.pipeline.send($0) }
        }
        try await round.pipeline.flush()
        await batches.put(.seal)
      }
    }
    batches.finish()
    try Task.checkCancellation()
  }

  private func makeRound(_ entries: Int) -> Round {
    // A delta group has no field for deadlines.
    let allowsGroups = options.resumeState.allowsDeltas && deadlines.carried == nil
    return Round(
      review: RoundReview(of: source, options, entries: entries),
      pipeline: BatchPipeline(self, allowsGroups: allowsGroups))
  }

  private struct Round {
    var number = 1
    var review: RoundReview
    var pipeline: BatchPipeline
    /// The next message of the outline. All operations wait until it is complete.
    var outline: ChangeOutline?
    /// Known at the end of the comparison.
    var renames = Renames()
    /// Operations that wait until the deletions of the round are known: for the guard, or to find renames.
    var held = HeldOperations()
    /// Operations of each stage at the end of the round.
    var later = SortedOperations.Stage.allCases.map { _ in HeldOperations() }
  }

  private func outline(_ operations: [PlannedOperation], _ round: inout Round) async {
    guard round.outline != nil else { return }
    for change in operations.compactMap({ ChangeOutline.Change($0, in: options.kind ?? .plain) }) {
      round.outline?.append(change)
      guard let full = round.outline, full.isFull else { continue }
      round.outline = ChangeOutline()
      await batches.put(.outline(full.encoded))
    }
  }

  /// Until it is known that not too much would be deleted, nothing is changed at all.
  private func mustWait(_ entries: Int) -> Bool {
    let rules = options.rules
    return rules.deletions == .guarded && rules.order == .contentFirst
      && !rules.deletionGuard.allowsChanges(entries: entries)
  }

  private func take(_ sorted: SortedOperations, waits: Bool, dequeues: Bool, _ round: inout Round)
    async throws
  {
    if waits || round.pipeline.looksAhead || round.review.finder != nil || round.outline != nil {
      for (operation, _) in sorted.now { try round.held.append(operation) }
      do {
        try await round.held.spillIfFull(on: pool, in: options.spool)
      } catch is FileError where !waits {
        // Without space for temporary files, the rest of the round goes without deltas, renames and outline.
        round.pipeline.stopLookingAhead()
        round.review.finder = nil
        round.outline = nil
      }
    } else {
      var held = exchange(&round.held, with: HeldOperations())
      try await held.takeAll(on: pool) { try await round.pipeline.send($0) }
      try await round.pipeline.send(sorted.now.map(\.operation), dequeues: dequeues)
    }
    for (operation, stage) in sorted.later { try round.later[stage.rawValue].append(operation) }
    for stage in round.later.indices { try await round.later[stage].spillIfFull(on: pool, in: options.spool) }
  }

  /// Ends the comparison of a round, and checks its deletions.
  private func finish(_ round: inout Round, _ entries: Int, _ decided: @Sendable (Progress) -> Void)
    async throws
  {
    let rest = round.review.finishSorting()
    report(rest, round: round.number)
    decided(Progress(dequeued: 0, skipped: rest.skipped, selected: rest.selected))
    try await take(rest, waits: mustWait(entries), dequeues: false, &round)
    round.renames = try await round.review.findRenames(on: pool)
    try await round.review.judge(with: &round.renames, entries: entries, on: pool)
  }

  /// Sends the operations that waited for the end of the comparison. The records of renamed files come after the others,
  /// and last those that replace unknown content.
  private func sendHeld(_ round: inout Round, _ decided: @Sendable (Progress) -> Void) async throws {
    let renames = round.renames
    let linked = Set(renames.links.flatMap { [$0.local, $0.remote] }.map(DirectoryKey.record))
    let grown = Set(renames.grownFiles.map(DirectoryKey.record))
    let keepsOrder = linked.isEmpty && grown.isEmpty && renames.isComplete
    var held = exchange(&round.held, with: HeldOperations())
    var renamed: [PlannedOperation] = []
    var last = HeldOperations()
    try await held.takeAll(on: pool) { operations in
      var now: [PlannedOperation] = []
      for operation in operations {
        if keepsOrder || !DirectoryKey.isRecord(operation.key) {
          now.append(operation)
        } else if linked.contains(operation.key) {
          renamed.append(operation)
        } else if grown.contains(operation.key) || !renames.isComplete && operation.expectation != .absent {
          try last.append(operation)
        } else {
          now.append(operation)
        }
      }
      try await last.spillIfFull(on: pool, in: options.spool)
      try await round.pipeline.send(now)
    }
    try await sendDatabases(&round)
    if !linked.isEmpty { try await sendInRenameOrder(renamed, &round, decided) }
    try await last.takeAll(on: pool) { try await round.pipeline.send($0) }
  }

  /// Switches each SQLite database and its side files in one log entry. If the receiver cannot do that, the former side
  /// files go first.
  private func sendDatabases(_ round: inout Round) async throws {
    var units: [[UInt8]: [PlannedOperation]] = [:]
    try await round.later[SortedOperations.Stage.databases.rawValue].takeAll(on: pool) { records in
      for record in records {
        let path = DirectoryKey.path(of: record.key)
        units[SQLiteUnit.database(ofSideFile: path) ?? Array(path), default: []].append(record)
      }
    }
    for (_, unit) in units.sorted(by: { KeyOrder.precedes($0.key, $1.key) }) {
      let records = unit.filter { $0.change == .delete } + unit.filter { $0.change != .delete }
      if records.count > 1, round.pipeline.canSendAtomically(records) {
        try await round.pipeline.sendAtomically(records)
      } else {
        try await round.pipeline.send(records)
      }
    }
  }

  /// Sends the records of renamed files together with the round's removals and replacements.
  private func sendInRenameOrder(
    _ renamed: [PlannedOperation], _ round: inout Round, _ decided: @Sendable (Progress) -> Void
  ) async throws {
    var records: [PlannedOperation] = []
    for stage in [SortedOperations.Stage.removals, .replacements] {
      try await round.later[stage.rawValue].takeAll(on: pool) { records += $0 }
    }
    let order = RenameOrder(records + renamed, links: round.renames.links) {
      round.pipeline.canSendAtomically($0)
    }
    for step in order.steps {
      switch step {
      case .send(let operations): try await round.pipeline.send(operations)
      case .sendAtomically(let operations): try await round.pipeline.sendAtomically(operations)
      case .copy(let path): try await sendSpareCopy(of: path, &round, decided)
      }
    }
  }

  /// Sends a copy of a file under a spare name, and plans its deletion for the end of the round.
  private func sendSpareCopy(of path: [UInt8], _ round: inout Round, _ decided: @Sendable (Progress) -> Void)
    async throws
  {
    try await round.pipeline.flush()
    var copy = SpareCopy(of: path)
    while !copy.isComplete {
      await batches.waitForRoom()
      let (next, puts) = try await pool.run { [copy, source] in
        var copy = copy
        let puts = try copy.nextOperations(reading: source)
        return (copy, puts)
      }
      copy = next
      decided(Progress(dequeued: 0, skipped: 0, selected: 0, added: 2 * puts.count))
      await batches.put(.operations(try EncodedOperations(puts), dequeued: 0))
      for put in puts {
        let stage: SortedOperations.Stage = DirectoryKey.isRecord(put.key) ? .removals : .contents
        try round.later[stage.rawValue].append(
          PlannedOperation(key: put.key, change: .delete, expectation: .any))
        try await round.later[stage.rawValue].spillIfFull(on: pool, in: options.spool)
      }
    }
  }

  private func report(_ sorted: SortedOperations, round: Int) {
    let operations = sorted.operations
    options.meter.count(planned: operations)
    if !operations.isEmpty { options.onPlan?(round, operations) }
  }
}

extension PlannedOperation {
  /// Size of key and value.
  package var bytes: Int {
    if case .put(let valueBytes) = change { key.count + valueBytes } else { key.count }
  }

  /// Size when encoded, at most: beside key and value there are two kinds, two lengths, an expected digest and a deadline.
  package var maximumEncodedBytes: Int { bytes + 48 }
}

extension EncodedOperations {
  /// Encodes a batch with the values that `source` reads. Blocks.
  /// - Parameter deadlines: those that the puts carry.
  package init(
    reading batch: [PlannedOperation], from source: any SyncSource, deadlines: (any SyncSource)? = nil,
    overwrites: Bool
  ) throws {
    var bytes: [UInt8] = []
    bytes.reserveCapacity(batch.reduce(0) { $0 + $1.maximumEncodedBytes })
    var next = 0
    func expectation(_ operation: PlannedOperation) -> Expectation {
      overwrites ? .any : operation.expectation
    }
    func appendDeletions() throws {
      while next < batch.count, batch[next].change == .delete {
        try OperationEncoding.append(
          deleting: batch[next].key, expecting: expectation(batch[next]), to: &bytes)
        next += 1
      }
    }
    let keys = batch.filter { $0.change != .delete }.map(\.key)
    if !keys.isEmpty {
      let keyDeadlines = try deadlines?.valuesAsDeadlines(of: keys)
      try source.readValues(of: keys) { index, value in
        try appendDeletions()
        guard next < batch.count else {
          throw SyncLocalError(.sourceFailed, "the source gave a value too many")
        }
        let operation = batch[next]
        try value.withUnsafeBytes { value in
          try OperationEncoding.append(
            put: operation.key.span, expecting: expectation(operation),
            value: value.bindMemory(to: UInt8.self).span, deadline: keyDeadlines?[index], to: &bytes)
        }
        next += 1
      }
    }
    try appendDeletions()
    guard next == batch.count else {
      throw SyncLocalError(.sourceFailed, "the source lacks values that it announced")
    }
    try self.init(bytes)
  }
}

/// Operations that wait for the end of a round, encoded: in memory up to a bound, beyond it in a file without a name. A
/// put is kept as it was planned, with the size of its value instead of the value.
public struct HeldOperations: Sendable {
  private static let memoryBytes = 4 << 20
  /// Encoded bytes of one batch when they are taken out.
  private static let batchBytes = 1 << 20

  private var buffer: [UInt8] = []
  private var spill: (file: SpillFile, bytes: UInt64)?
  public private(set) var count = 0

  public init() {}

  public mutating func append(_ operation: PlannedOperation) throws(OperationError) {
    switch operation.change {
    case .delete:
      try OperationEncoding.append(
        deleting: operation.key.span, expecting: operation.expectation, to: &buffer)
    case .put(let valueBytes):
      let size = withUnsafeBytes(of: UInt64(valueBytes).littleEndian) { Array($0) }
      try OperationEncoding.append(
        put: operation.key.span, expecting: operation.expectation, value: size.span, to: &buffer)
    }
    count += 1
  }

  /// Moves the operations out of memory when they take much of it.
  package mutating func spillIfFull(on pool: ReadPool, in space: SpoolSpace) async throws {
    guard buffer.count >= Self.memoryBytes else { return }
    let bytes = buffer
    let (file, start) = (spill?.file, spill?.bytes ?? 0)
    let spilled = try await pool.run {
      let file = try file ?? SpillFile(in: space.directoryForOperations)
      try file.file.write(bytes, at: start, path: file.path)
      return file
    }
    spill = (spilled, start + UInt64(bytes.count))
    buffer = []
  }

  /// Removes all operations, and hands them to `body` in the order they came, batch by batch.
  public mutating func takeAll(
    on pool: ReadPool, _ body: ([PlannedOperation]) async throws -> Void
  ) async throws {
    let (rest, spilled) = (buffer, spill)
    self = HeldOperations()
    if let (file, end) = spilled {
      var offset: UInt64 = 0
      while offset < end {
        let start = offset
        let (batch, bytes) = try await pool.run { try Self.read(file, from: start, to: end) }
        offset += UInt64(bytes)
        try await body(batch)
      }
    }
    var start = 0
    while start < rest.count {
      let (batch, bytes) = try Self.batch(rest.span.extracting(droppingFirst: start))
      start += bytes
      try await body(batch)
    }
  }

  private static func read(
    _ spill: SpillFile, from start: UInt64, to end: UInt64
  ) throws -> (batch: [PlannedOperation], bytes: Int) {
    let size = Int(min(end - start, UInt64(batchBytes + OperationEncoding.maximumBytes)))
    let bytes = try spill.file.bytes(at: start, count: size, path: spill.path)
    let read = try batch(bytes.span)
    guard bytes.count == size, read.bytes > 0 else {
      throw FileError(.changed, path: spill.path, "a file of waiting operations was cut short")
    }
    return read
  }

  /// Decodes complete operations from the front, about a batch of them.
  private static func batch(_ bytes: Span<UInt8>) throws -> (batch: [PlannedOperation], bytes: Int) {
    var (operations, end) = ([PlannedOperation](), 0)
    while end < batchBytes, let operation = try OperationLayout(parsing: bytes, at: end) {
      let key = bytes.extracting(operation.key).withUnsafeBufferPointer { Array($0) }
      let change: PlannedOperation.Change
      switch operation.kind {
      case .delete: change = .delete
      case .put:
        let size = bytes.extracting(operation.value).withUnsafeBytes { $0.loadUnaligned(as: UInt64.self) }
        change = .put(valueBytes: Int(UInt64(littleEndian: size)))
      }
      operations.append(PlannedOperation(key: key, change: change, expectation: operation.expectation))
      end = operation.end
    }
    return (operations, end)
  }
}
