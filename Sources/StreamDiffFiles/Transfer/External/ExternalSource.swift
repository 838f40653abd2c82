package import StreamDiffCore
import Synchronization

/// Plain entries in another database, to push or verify.
package protocol ExternalSource: Sendable {
  /// For messages. It contains no secret.
  var name: String { get }

  /// All covered keys start with it.
  var prefix: [UInt8] { get }

  /// Whether `read` gives keys that expire with their deadlines. Otherwise it skips them.
  var carriesDeadlines: Bool { get }

  /// Whether the transfer is about this key. Other keys stay as they are on both sides.
  func covers(_ key: [UInt8]) -> Bool

  /// Hands every covered entry to the collector, in any order.
  func read(into collector: EntryCollector) async throws

  /// This database as the destination of a pull; `nil` if it can only be read.
  var destination: (any ExternalDestination)? { get }
}

extension ExternalSource {
  package var carriesDeadlines: Bool { false }
  package var destination: (any ExternalDestination)? { nil }

  /// Refuses a keyspace whose entries another database cannot hold.
  func check(_ kind: KeyspaceKind, of keyspace: KeyspaceName) throws(ClientFailure) {
    guard kind != .plain else { return }
    throw ClientFailure(.refused, "\(keyspace) is a directory keyspace; \(name) needs a plain one")
  }
}

/// An operation of a pull, with the deadline that its key had when the pull read it.
package struct ExternalWrite: Sendable {
  package var operation: Operation
  package let oldDeadline: KeyDeadline?
}

/// Another database that a pull can write.
package protocol ExternalDestination: ExternalSource {
  /// The reason that a pull gives for skipping a key with a deadline, unless `carriesDeadlines`.
  var deadlineRefusal: String { get }

  /// The time by which keys are due here. Only called if `carriesDeadlines`.
  func now() async throws -> KeyDeadline

  /// Precedes the writes of a pull, also of a dry run.
  /// - Returns: the space that the pull may use; `nil` if it need not be checked.
  func beginWriting() async throws -> SpaceBudget?

  /// Follows the last write of a pull.
  /// - Throws: if the database has evicted keys since `read` began.
  func endWriting() async throws

  /// Applies operations on distinct keys, each only if its key is as it was read, or has expired since.
  /// - Returns: for each operation the reason why it was refused, or `nil` if it was applied.
  func write(_ writes: [ExternalWrite]) async throws -> [String?]
}

extension ExternalDestination {
  package var destination: (any ExternalDestination)? { self }
}

/// The keys of an `ExternalSource` that a keyspace cannot represent.
package struct UnsupportedKeys: Sendable {
  /// The first `SkippedEntry.maximumListed` keys.
  package let listed: [SkippedEntry]
  package let count: Int

  init(_ skipped: SkippedEntries = SkippedEntries()) {
    listed = skipped.listed
    count = skipped.count
  }
}

/// Sorts entries into temporary files. The last operation on a key wins. Deadlines stay in memory.
package final class EntryCollector: Sendable {
  private struct State {
    var sorter = RunSorter(SortBounds())
    var sequence: UInt64 = 0
    var settled: SortedEntries?
    var adopted: (any SyncSource)?
    var skipped = SkippedEntries()
    var deadlines: [[UInt8]: KeyDeadline] = [:]
  }

  private let state: Mutex<State>
  package let exclusions: Exclusions
  package let meter = ScanMeter()

  init(startingWith entries: SortedEntries? = nil, excluding exclusions: Exclusions = .none) {
    state = Mutex(State(settled: entries))
    self.exclusions = exclusions
  }

  /// - Parameter operations: keys and values must be within `Limits`.
  package func add(_ operations: [Operation]) async throws {
    try await FileThreads.run { () throws in
      try self.state.withLock { state in
        for operation in operations { try self.add(operation, to: &state) }
      }
    }
  }

  /// Lists a key that cannot be carried over, and protects it on both sides.
  package func skip(_ key: [UInt8], _ reason: String) {
    if !exclusions.contains(key) { state.withLock { $0.skipped.add(key, reason) } }
  }

  /// Takes the place of `add` for a source that is already sorted and stable. `content` must leave out `exclusions`.
  package func adopt(_ content: any SyncSource) { state.withLock { $0.adopted = content } }

  var adopted: (any SyncSource)? { state.withLock { $0.adopted } }
  var skipped: SkippedEntries { state.withLock { $0.skipped } }

  func deadlines() async -> DeadlineTable {
    await FileThreads.run { DeadlineTable(self.state.withLock { $0.deadlines }) }
  }

  /// The result of all operations so far.
  func entries() async throws -> SortedEntries {
    try await FileThreads.run { () throws in
      try self.state.withLock { state in
        try state.sorter.spill()
        if let settled = state.settled, state.sorter.runs.isEmpty { return settled }
        let runs = (state.settled.map { [$0.asRun] } ?? []) + state.sorter.runs
        let merged = try SortedEntries(merging: runs, excluding: self.exclusions)
        state.settled = merged
        state.sorter = RunSorter(SortBounds())
        return merged
      }
    }
  }

  private func add(_ operation: Operation, to state: inout State) throws {
    if operation.deadline != nil || !state.deadlines.isEmpty, !exclusions.contains(operation.key) {
      state.deadlines[operation.key] = operation.deadline
    }
    state.sequence += 1
    guard case .put(let value) = operation.change else {
      return try state.sorter.add(operation.key, nil, sequence: state.sequence)
    }
    meter.advance(UInt64(operation.key.count + value.count))
    try state.sorter.add(operation.key, value, sequence: state.sequence)
  }
}
