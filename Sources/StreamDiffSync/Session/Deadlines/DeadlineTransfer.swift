import StreamDiffCore
import Synchronization

/// Makes a receiver equal to a source in both values and deadlines, or compares both.
///
///     read the receiver's clock ─▶ values ─▶ deadlines ─▶ values again
///
/// The first session is only needed if the source has deadlines. It refuses a receiver that cannot store them, and keys that
/// are due by its clock count as absent from the source from then on. The last two are only needed if the deadlines still
/// differ after the values. The very last one restores keys that the receiver has expired at their old deadlines meanwhile.
package struct DeadlineTransfer {
  /// Runs one sender's session, over as many connections as it takes.
  package typealias Session = (any SyncSource, SyncOptions) async throws -> SyncReport

  private let source: any SyncSource
  private let options: SyncOptions
  private let pool: ReadPool?

  /// - Parameter pool: reads the source between sessions; `nil` for `FileThreads`.
  package init(_ source: any SyncSource, options: SyncOptions, pool: ReadPool? = nil) {
    (self.source, self.options, self.pool) = (source, options, pool)
  }

  /// - Returns: the result for the values. If only due keys differ, it is a success although the roots differ.
  package func run(_ session: Session) async throws -> SyncReport {
    guard options.carriesDeadlines, options.kind != .directory else {
      return try await session(source, options)
    }
    let source = try await unexpiredSource(session)
    return try await options.isCompareOnly ? compare(source, session) : send(source, session)
  }

  private func unexpiredSource(_ session: Session) async throws -> any SyncSource {
    guard source.deadlineSummary != nil else { return source }
    var probe = SyncOptions.comparison(with: options.keyspace, kind: options.kind, ignoresExtraEntries: true)
    probe.carriesDeadlines = true
    _ = try await session(OnlyDeadlines(deadlines: source.deadlines), probe)
    guard let now = probe.meter.peer?.clock else { return source }
    let filter: @Sendable () throws -> any SyncSource = { [source] in try UnexpiredSource.of(source, at: now)
    }
    return if let pool { try await pool.run(filter) } else { try await FileThreads.run(filter) }
  }

  private func send(_ source: any SyncSource, _ session: Session) async throws -> SyncReport {
    var report = try await session(source, options)
    var attempts = 0
    while options.meter.peerDeadlines != source.deadlineSummary {
      guard attempts < SyncLimits.rounds else {
        report.outcome = .differs(
          report.outcome.position, rounds: attempts, conflicts: UInt64(report.conflicts))
        break
      }
      attempts += 1
      let deadlines = try await session(source.deadlines ?? DeadlineTable(), deadlineOptions(of: source))
      var again = options
      again.session = .random()
      again.knownChanges = nil
      report = report.followed(by: deadlines, and: try await session(source, again))
      guard case .differs = deadlines.outcome else { break }
    }
    return report
  }

  private func compare(_ source: any SyncSource, _ session: Session) async throws -> SyncReport {
    let reported = KeySet()
    var values = options
    values.onPlan = { [onPlan = options.onPlan] round, operations in
      _ = reported.insertNew(operations)
      onPlan?(round, operations)
    }
    var report = try await session(source, values)
    guard options.meter.peerDeadlines != source.deadlineSummary else { return report }
    var deadlines = deadlineOptions(of: source)
    deadlines.onPlan = { [onPlan = deadlines.onPlan] in onPlan?($0, reported.insertNew($1)) }
    _ = try await session(source.deadlines ?? DeadlineTable(), deadlines)
    if reported.count > 0 { report.outcome = .compared(report.outcome.position, differences: reported.count) }
    return report
  }

  /// The options of a session on `NAME@deadlines`. The caller sees each of its operations as a change of the key, except
  /// where the key has expired during the transfer.
  private func deadlineOptions(of source: any SyncSource) -> SyncOptions {
    var step = SyncOptions(keyspace: options.keyspace.deadlines, kind: .plain, session: .random())
    step.deadlinesOwner = source
    step.deletions = .allowed
    step.isCompareOnly = options.isCompareOnly
    step.overwrites = options.overwrites
    step.writer = options.writer
    step.tuning = options.tuning
    step.governor = options.governor
    step.exclusionsThere = options.exclusionsThere
    let due = KeySet()
    step.onDue = { _ = due.insertNew($0) }
    let changes: @Sendable ([PlannedOperation]) -> [PlannedOperation] = { operations in
      operations.filter { !due.contains($0.key) }
        .map { PlannedOperation(key: $0.key, change: .put(valueBytes: 0), expectation: .any) }
    }
    if let onPlan = options.onPlan { step.onPlan = { onPlan($0, changes($1)) } }
    if let onSend = options.onSend { step.onSend = { onSend(changes($0)) } }
    return step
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
  var index: LogIndex { .zero }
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
