import StreamDiffCore
@testable import CoreSupport

/// A state in which the default keyspace is migrating, and the log that leads to it.
struct MigratingState {
  var store = MemoryStore()
  private(set) var index = LogIndex.zero

  static let home = MigrationHome(nil, inode: 7)

  static func record(origin: MigrationSide) -> MigrationRecord {
    MigrationRecord(
      id: MigrationID(high: 1, low: 2),
      plan: MigrationPlan(store: "s", origin: origin, prefix: [1], skipped: [[1, 9]]), home: home)
  }

  init(origin: MigrationSide, isVerified: Bool = true) {
    apply(.migration(MigrationCommand(.start(Self.record(origin: origin)), in: .default, epoch: .zero)))
    guard isVerified else { return }
    commit(.advance(.tail))
    commit(.advance(.shadow))
  }

  var record: MigrationRecord { store.controls.migration(of: .default)! }

  @discardableResult
  mutating func apply(_ command: Command) -> StateMachine.Outcome {
    index = index + 1
    var machine = StateMachine()
    return try! machine.apply(Command(decoding: command.encode()), at: index, to: &store)
  }

  /// - Returns: whether the action took effect.
  @discardableResult
  mutating func commit(_ action: MigrationAction, epoch: LogIndex? = nil) -> Bool {
    let outcome = apply(.migration(MigrationCommand(action, in: .default, epoch: epoch ?? record.epoch)))
    return if case .refused = outcome { false } else { true }
  }

  mutating func put(
    _ key: [UInt8], _ value: [UInt8], _ session: SessionID? = nil, _ ordinal: Ordinal = Ordinal(1)
  ) -> StateMachine.Outcome {
    apply(
      .operations(
        OperationBatch(
          keyspace: .default, kind: .plain, session: session, firstOrdinal: ordinal,
          operations: Self.put(key, value))))
  }

  static func put(_ key: [UInt8], _ value: [UInt8]) -> EncodedOperations {
    try! EncodedOperations([Operation(key: key, change: .put(value: value))])
  }
}
