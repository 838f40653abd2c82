import Logging
import StreamDiffCore
import StreamDiffWire
import Synchronization

/// Shares one `CoordinatorState` among a coordinator's tasks and `migrate status`. Times are on the replica's clock.
final class MigrationProgress: Sendable {
  let ledger = SharedLedger(WriteLedger())
  private let state: AsyncCondition<CoordinatorState>
  private let currentLink = Mutex<StoreLink?>(nil)
  private let keyspace: MigratingKeyspace

  init(_ keyspace: MigratingKeyspace, _ record: MigrationRecord) {
    self.keyspace = keyspace
    state = AsyncCondition(CoordinatorState(keyspace.name, record, now: keyspace.replica.now))
  }

  /// The link of the running epoch, for clients' calls.
  var link: StoreLink? {
    get { currentLink.withLock { $0 } }
    set { currentLink.withLock { $0 = newValue } }
  }

  var current: CoordinatorState { state.withLock { $0 } }
  var problem: String? { state.withLock { $0.problem } }
  var pushes: Int { keyspace.environment.pushes(keyspace.name) }

  /// Applies an event, and resumes the tasks that wait for it.
  func report<Value: Sendable>(_ event: (inout CoordinatorState) -> Value) -> Value { state.update(event) }

  /// Suspends the task until `condition` returns a value or the task is cancelled.
  func wait<Value: Sendable>(for condition: @escaping @Sendable (CoordinatorState) -> Value?) async throws
    -> Value
  {
    try await state.waitUnlessCancelled { condition($0) }
  }

  func count(_ outcome: MigrationStatus.Outcome, _ records: Int = 1) {
    guard records > 0 else { return }
    state.withLock { $0.counted(outcome, records) }
    keyspace.environment.metrics.count(outcome, records)
  }

  /// Runs for each forwarded call, so it does not poll the waiting tasks as `report` does.
  func forwardedCall() { state.withLock { $0.forwardedCall(now: keyspace.replica.now) } }

  /// Logs a problem once, however often it recurs.
  func failed(_ error: any Error) {
    let problem = (error as? GRPCStatus)?.message ?? "\(error)"
    if report({ $0.failed(problem) }) { keyspace.log(.warning, problem) }
  }

  func stoppedFollowing() { report { $0.stoppedFollowing(now: keyspace.replica.now) } }

  /// Waits until the copy has every write that either side acknowledged before the call.
  /// - Returns: `false` if the copier is not following the store.
  func catchUp() async throws -> Bool {
    let ticket = state.withLock { $0.barrierRequested() }
    return try await wait { $0.hasPassedBarrier(ticket) }
  }

  /// Has the copier try once to change the owner, and waits for the end of that attempt.
  func requestOwner(_ side: MigrationSide) async {
    report { $0.ownerRequested(side) }
    await state.wait { $0.wantedOwner == nil ? () : nil }
  }

  func status(of record: MigrationRecord) -> MigrationStatus {
    current.status(of: record, pushes: pushes, now: keyspace.replica.now)
  }
}
