import StreamDiffCore
import Synchronization

/// Makes a receiver equal to a source in both values and deadlines, or compares both.
///
///     read the receiver's clock ─▶ values ─▶ deadlines ─▶ values again
///
/// The first session is only needed if the source has deadlines. It refuses a receiver that cannot store them, and keys that
/// are due by its clock count as absent from the source from then on. The last two are only needed if the deadlines still
/// differ after the values. The very last one restores keys that the receiver has expired at their old deadlines meanwhile.
///
/// Deltas and patches have no field for deadlines, so a sender that has some uses neither. With a source that has none,
/// such as NDJSON, unchanged keys keep their deadlines, and written keys have none. Such a push permanently restores a
/// key that has expired before the push began or reconnected.
///
/// A root does not cover deadlines, so hellos and seals also carry the root of `NAME@deadlines`. Each put carries its
/// deadline, so an interruption leaves no value without one. The last two sessions repeat at most three times.
package struct DeadlineTransfer {
  /// Runs one sender's session, over as many connections as it takes.
  package typealias Session = (any SyncSource, SenderOptions) async throws -> SyncReport

  private let source: any SyncSource
  private let receiver: any ComparedReceiver

  package init(_ source: any SyncSource, to receiver: any ComparedReceiver) {
    (self.source, self.receiver) = (source, receiver)
  }

  /// - Returns: the result for the values. If only due keys differ, it is a success although the roots differ.
  package func send(_ options: SenderOptions, in session: Session) async throws -> SyncReport {
    guard Self.applies(to: options.common) else { return try await session(source, options) }
    let source = try await unexpiredSource(for: options.common)
    var report = try await session(source, options)
    var attempts = 0
    while options.meter.peerDeadlines != source.deadlineSummary {
      guard attempts < SyncLimits.rounds else {
        report.outcome = .differs(
          report.outcome.position, rounds: attempts, conflicts: UInt64(report.conflicts))
        break
      }
      attempts += 1
      let deadlines = try await session(
        source.deadlines ?? DeadlineTable(), Self.step(after: options, of: source))
      var again = options
      again.session = .random()
      again.knownChanges = nil
      report = report.followed(by: deadlines, and: try await session(source, again))
      guard case .differs = deadlines.outcome else { break }
    }
    return report
  }

  /// A key whose value and deadline both differ is reported once.
  func compare(_ question: Comparison, into collector: ComparisonSession.Collector) async throws
    -> SyncOutcome
  {
    guard Self.applies(to: question.common) else {
      return try await receiver.run(ComparisonSession(of: source, question, into: collector))
    }
    let source = try await unexpiredSource(for: question.common)
    let reported = KeySet()
    var values = collector
    values.add = { operations in
      _ = reported.insertNew(operations)
      collector.add(operations)
    }
    let outcome = try await receiver.run(ComparisonSession(of: source, question, into: values))
    guard question.meter.peerDeadlines != source.deadlineSummary else { return outcome }
    var step = Comparison(Self.deadlineSession(beside: question.common))
    step.rules.order = .contentFirst
    step.deadlinesOwner = source
    step.writer = question.writer
    let deadlines = ComparisonSession.Collector(add: { collector.add(Self.changes(reported.insertNew($0))) })
    _ = try await receiver.run(
      ComparisonSession(of: source.deadlines ?? DeadlineTable(), step, into: deadlines))
    return reported.count > 0 ? .compared(outcome.position, differences: reported.count) : outcome
  }

  private static func applies(to options: SyncOptions) -> Bool {
    options.carriesDeadlines && options.kind != .directory
  }

  private func unexpiredSource(for options: SyncOptions) async throws -> any SyncSource {
    guard source.deadlineSummary != nil else { return source }
    var probe = Comparison(keyspace: options.keyspace, kind: options.kind, detail: .ownPaths)
    probe.carriesDeadlines = true
    _ = try await receiver.run(ComparisonSession(of: OnlyDeadlines(deadlines: source.deadlines), probe))
    guard let now = probe.meter.peer?.clock else { return source }
    return try await FileThreads.run { [source] () throws in try UnexpiredSource.of(source, at: now) }
  }

  private static func deadlineSession(beside values: SyncOptions) -> SyncOptions {
    var step = SyncOptions(keyspace: values.keyspace.deadlines, kind: .plain, session: .random())
    step.tuning = values.tuning
    step.exclusionsThere = values.exclusionsThere
    return step
  }

  /// The options of a session on `NAME@deadlines`. The caller sees each of its operations as a change of the key, except
  /// where the key has expired during the transfer.
  private static func step(after options: SenderOptions, of source: any SyncSource) -> SenderOptions {
    var step = SenderOptions(deadlineSession(beside: options.common))
    step.deadlinesOwner = source
    step.rules.deletions = .allowed
    step.overwrites = options.overwrites
    step.writer = options.writer
    step.controller.governor = options.controller.governor
    let due = KeySet()
    step.onDue = { _ = due.insertNew($0) }
    let live: @Sendable ([PlannedOperation]) -> [PlannedOperation] = { operations in
      changes(operations.filter { !due.contains($0.key) })
    }
    if let onPlan = options.onPlan { step.onPlan = { onPlan($0, live($1)) } }
    if let onSend = options.onSend { step.onSend = { onSend(live($0)) } }
    return step
  }

  /// Describes operations on deadlines as changes of their keys.
  private static func changes(_ operations: [PlannedOperation]) -> [PlannedOperation] {
    operations.map { PlannedOperation(key: $0.key, change: .put(valueBytes: 0), expectation: .any) }
  }
}

extension SyncReport {
  /// Conflicts among deadlines do not count: most concern keys that have expired.
  fileprivate func followed(by deadlines: SyncReport, and values: SyncReport) -> SyncReport {
    var sum = values
    sum.conflicts += conflicts
    sum.operations += operations + deadlines.operations
    sum.plainBytes += plainBytes + deadlines.plainBytes
    sum.payloadBytes += payloadBytes + deadlines.payloadBytes
    if case .equal(let position) = values.outcome, sum.operations > 0 {
      sum.outcome = .sealed(position, rounds: 1, conflicts: UInt64(sum.conflicts))
    }
    return sum
  }
}

/// An empty source whose hello announces deadlines.
private struct OnlyDeadlines: SyncSource {
  let deadlines: (any SyncSource)?
  var tree: MerkleTree { MerkleTree() }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]) {}
  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) {}
}

/// Remembers keys by their hashes.
private final class KeySet: Sendable {
  private let hashes = Mutex(Set<Int>())

  var count: Int { hashes.withLock { $0.count } }
  func contains(_ key: [UInt8]) -> Bool { hashes.withLock { $0.contains(key.hashValue) } }

  /// - Returns: the operations whose keys it has not seen before.
  func insertNew(_ operations: [PlannedOperation]) -> [PlannedOperation] {
    hashes.withLock { hashes in operations.filter { hashes.insert($0.key.hashValue).inserted } }
  }
}
