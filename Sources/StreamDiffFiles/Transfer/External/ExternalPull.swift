import StreamDiffCore

/// Pulls into another database. It fetches all differences into a temporary file first, so the deletion guard decides
/// before the first write. Each write is conditional on the value and the deadline that were read, and deletions come last.
///
/// A key that is due counts as absent, on either side. A key with a deadline is never written without it.
struct ExternalPull {
  let keyspace: KeyspaceName
  let destination: any ExternalDestination
  let pull: PullRun
  private var options: PullOptions { pull.options }
  let observer: any TransferObserver

  func run(_ client: any PullClient) async throws -> PullResult {
    let exclusions = try options.exclusions()
    let before = try await ExternalContent(reading: destination, excluding: exclusions, observer: observer)
    let meter = SyncMeter()
    let (after, deadlines) = try await client.withContentAndDeadlines(of: keyspace, pull.handshake) {
      (try await fetch(over: before.entries, excluding: exclusions, from: $0, $1, meter), $2)
    }
    let budget = try await destination.beginWriting()
    let expiry: EntryChanges.Expiry =
      destination.carriesDeadlines
      ? .carried(now: try await destination.now()) : .refused(reason: destination.deadlineRefusal)
    let changes = EntryChanges(from: before, to: after, deadlines: deadlines, expiry: expiry)
    let plan = try await FileThreads.run { [options] () throws in
      try ExternalPullPlan(changes, skipped: before.skipped, budget: budget, options: options)
    }
    let mode: TransferSummary.Mode = plan.changed == 0 ? .equal : before.tree.count == 0 ? .full : .merkle
    let summary = TransferSummary(
      mode: mode, entriesTotal: plan.tree.count, entriesChanged: plan.changed, conflicts: 0,
      bytesLogical: UInt64(plan.tree.bytes), root: plan.tree.root)
    var result = PullResult(summary: summary, deleted: plan.deleted)
    result.pushState = meter.peer?.pushState ?? .unknown
    var skipped = plan.skipped
    let refusal = refusal(deleting: plan.deleted, of: plan.held) ?? plan.budget?.refusal
    if options.isDryRun {
      result.isDryRun = true
      result.changes = plan.listed
      result.refusal = refusal
    } else {
      if let refusal { throw refusal }
      if options.deletions == .guarded {
        try pull.deletionTally?.count(
          from: plan.held, to: plan.tree.count, deadlines: destination.carriesDeadlines ? deadlines.count : 0)
      }
      let refusedPuts = plan.written == 0 ? 0 : try await write(changes, deletions: false, skipped: &skipped)
      let kept = plan.deleted == 0 ? 0 : try await write(changes, deletions: true, skipped: &skipped)
      try await destination.endWriting()
      result.summary.conflicts = refusedPuts + kept
      result.summary.entriesChanged -= refusedPuts + kept
      result.deleted -= kept
    }
    result.skipped = skipped.listed
    result.skippedCount = skipped.count
    return result
  }

  private func refusal(deleting count: Int, of total: Int) -> ClientFailure? {
    // A follower's last key is no mass deletion.
    guard options.deletions == .guarded, !(pull.follows && total == 1) else { return nil }
    do { try DeletionGuard.check(count, of: total, .entries) } catch {
      return ClientFailure(error)
    }
    return nil
  }

  private func fetch(
    over entries: SortedEntries, excluding exclusions: Exclusions, from client: any PullClient,
    _ handshake: Handshake, _ meter: SyncMeter
  ) async throws -> SortedEntries {
    let sink = CollectingSink(collector: EntryCollector(startingWith: entries))
    var session = ReceiverOptions(keyspace: keyspace, kind: .plain)
    session.handshake = handshake
    session.meter = meter
    session.tuning = SessionTuning(requested: options.requestedSettings)
    let patterns = exclusions.texts + Exclusions.patterns(outside: destination.prefix)
    session.exclusionsThere = (try? Exclusions(sent: patterns)) ?? exclusions
    let report = try await observer.show(.receiving(session.meter)) {
      try await client.pull(into: sink, options: session)
    }
    if case .differs = report.outcome {
      throw ClientFailure(.verification, "the fetched entries differ from \(keyspace) after three rounds")
    }
    return try await sink.collector.entries()
  }

  /// Writes either the puts or the deletions.
  /// - Returns: how many the destination refused.
  private func write(_ changes: EntryChanges, deletions: Bool, skipped: inout SkippedEntries) async throws
    -> Int
  {
    var remaining = changes
    var refused = 0
    while true {
      let (batch, rest) = try await FileThreads.run { [remaining] () throws in
        var rest = remaining
        let batch = try rest.nextBatch(deletions: deletions)
        return (batch, rest)
      }
      guard !batch.isEmpty else { return refused }
      remaining = rest
      for (operation, reason) in zip(batch.map(\.operation), try await destination.write(batch)) {
        guard let reason else {
          options.onChange?(PullResult.Change(path: operation.key, isDeletion: deletions))
          continue
        }
        skipped.add(operation.key, reason)
        refused += 1
      }
    }
  }
}

private struct CollectingSink: SyncSink {
  let collector: EntryCollector

  func content() async throws -> any SyncContent { try await collector.entries() }
  func seal() async throws -> any SyncContent { try await collector.entries() }

  func apply(
    _ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void
  ) async throws {
    let bytes = run.operations.bytes
    try await collector.add(
      run.operations.map {
        Operation(
          key: Array(bytes[$0.key]), change: $0.kind == .put ? .put(value: Array(bytes[$0.value])) : .delete)
      })
    done(.success(AppliedRun()))
  }
}

extension Exclusions {
  /// Patterns that match no key with the prefix, and most other keys: those that leave it within its first 32 ASCII
  /// characters. They only save traffic; the client still checks every key.
  package static func patterns(outside prefix: [UInt8]) -> [String] {
    var patterns: [String] = []
    var stem = "/"
    for byte in prefix.prefix(32).prefix(while: { (0x20..<0x7f).contains($0) }) {
      let escaped = "\\\(Unicode.Scalar(byte))"
      patterns += byte == UInt8(ascii: "/") ? ["\(stem)?**"] : ["\(stem)[!\(escaped)]**", "\(stem)\\/**"]
      stem += escaped
    }
    return patterns
  }
}
