import StreamDiffCore
import Synchronization

/// Decides which planned operations a sender leaves out because keys expire, for one connection.
///
/// Only the receiver's clock counts. The receiver reads it after it has fixed the content of a round, so every key that it
/// has expired is due by that time.
final class SenderDeadlines: Sendable {
  private struct State {
    /// `nil` unless the receiver expires keys.
    var clock: KeyDeadline?
    /// Keys that the comparison has listed, and that the receiver is about to expire.
    var expiring: Set<[UInt8]> = []
    /// Without `carriesDeadlines`: keys that were equal in an earlier round, and have reached their deadlines since.
    var expired: Set<[UInt8]> = []
    /// Without `carriesDeadlines`: a hash of each key whose value this session replaces.
    var replaced: Set<Int> = []
  }

  /// The deadlines that the puts carry.
  let carried: (any SyncSource)?
  private let source: any SyncSource
  private let options: SenderOptions
  /// `false` in a comparison.
  private let sends: Bool
  private let state = Mutex(State())

  init(source: any SyncSource, options: SenderOptions, sends: Bool) {
    (self.source, self.options, self.sends) = (source, options, sends)
    carried = options.carriesDeadlines && source.deadlineSummary != nil ? source.deadlines : nil
  }

  /// Completes the sender's hello.
  func announce(in message: SyncMessage) -> SyncMessage {
    guard case .hello(var hello) = message else { return message }
    hello.deadlines = source.deadlineSummary
    hello.carriesDeadlines = carried != nil
    return options.handshake.complete(.hello(hello))
  }

  /// Call it before the machine gets the message.
  /// - Throws: `.refused` if the receiver cannot store the deadlines.
  func receive(_ message: SyncMessage) throws(SyncProtocolError) {
    switch message {
    case .hello(let hello):
      guard carried == nil || hello.carriesDeadlines else { throw SyncProtocolError.serverTooOld }
      state.withLock { $0.clock = hello.clock }
    case .frontier(let frontier) where !frontier.due.isEmpty:
      let keys = frontier.packedKeys.isEmpty ? frontier.keys : try frontier.unpackedKeys()
      guard frontier.due.allSatisfy({ $0 < keys.count }) else {
        throw SyncProtocolError(.protocolViolation, "frontier \(frontier.request) marks a key that it lacks")
      }
      state.withLock { $0.expiring.formUnion(frontier.due.map { keys[Int($0)].key }) }
    case .sealResult(let result):
      options.meter.update(peerDeadlines: result.deadlines)
      state.withLock { state in
        state.clock = result.clock
        state.expiring = []
        guard !options.carriesDeadlines else { return }
        state.expired.formUnion(result.dueKeys.filter { !state.replaced.contains($0.hashValue) })
      }
    default: break
    }
  }

  /// The operations that the sender still has to consider.
  func select(_ operations: [PlannedOperation], round: Int, on pool: ReadPool) async throws
    -> [PlannedOperation]
  {
    let clock = state.withLock { $0.clock }
    if let owner = options.deadlinesOwner {
      return try await pool.run { try self.selectDeadlineChanges(operations, of: owner, round, clock) }
    }
    let selected = withoutExpiring(operations)
    guard let clock, let carried else { return selected }
    // The receiver turns any other put of a due key into a deletion.
    let due = try await pool.run {
      try Self.dueKeys(of: selected.filter { $0.expectation == .absent }, in: carried, at: clock)
    }
    return selected.filter { !due.contains($0.key) }
  }

  /// Sorts selected operations. A receiver that marks due keys and sends no clock does not expire them, so their deletions
  /// are sent, but pass by the sorter, which counts for the guard.
  func sort(_ operations: [PlannedOperation], with sorter: inout any OperationSorter) throws
    -> SortedOperations
  {
    let due: Set<[UInt8]> = state.withLock { state in
      guard state.clock == nil, !state.expiring.isEmpty, options.rules.deletions == .guarded else {
        return []
      }
      return Set(
        operations.filter { state.expiring.remove($0.key) != nil && $0.change == .delete }.map(\.key))
    }
    guard !due.isEmpty else { return try sorter.sort(operations) }
    var sorted = try sorter.sort(operations.filter { !due.contains($0.key) })
    sorted.later += operations.filter { due.contains($0.key) }.map { ($0, .removals) }
    sorted.later.sort { KeyOrder.precedes($0.operation.key, $1.operation.key) }
    return sorted
  }

  /// Leaves to the receiver the deletions that it makes by itself, so the deletion guard never sees them. Without
  /// `carriesDeadlines`, it also keeps an unchanged key that expires during the session from coming back without a deadline.
  private func withoutExpiring(_ operations: [PlannedOperation]) -> [PlannedOperation] {
    state.withLock { state in
      guard state.clock != nil || !state.expired.isEmpty else { return operations }
      return operations.filter { operation in
        let isExpiring = state.expiring.remove(operation.key) != nil
        guard operation.change != .delete else { return !isExpiring }
        guard operation.expectation != .absent else { return !state.expired.contains(operation.key) }
        if !options.carriesDeadlines, sends {
          state.replaced.insert(operation.key.hashValue)
        }
        return true
      }
    }
  }

  /// For a session on `NAME@deadlines`. A key that only the receiver has keeps its deadline.
  private func selectDeadlineChanges(
    _ operations: [PlannedOperation], of owner: any SyncContent, _ round: Int, _ clock: KeyDeadline?
  ) throws -> [PlannedOperation] {
    let owned = Set(try owner.existing(among: operations.map(\.key)))
    let selected = operations.filter { owned.contains($0.key) }
    guard let clock else { return selected }
    let due = try Self.dueKeys(of: selected.filter { $0.change != .delete }, in: source, at: clock)
    // The first round sends due deadlines too: the receiver may have the key with a later one, or with none.
    guard round == 1, sends else { return selected.filter { !due.contains($0.key) } }
    options.onDue?(selected.filter { due.contains($0.key) })
    return selected
  }

  private static func dueKeys(
    of operations: [PlannedOperation], in deadlines: any SyncSource, at now: KeyDeadline
  )
    throws -> Set<[UInt8]>
  {
    let keys = operations.map(\.key)
    return Set(zip(keys, try deadlines.valuesAsDeadlines(of: keys)).filter { $1.isDue(at: now) }.map(\.0))
  }
}
