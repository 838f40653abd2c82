import StreamDiffCore
import Testing

/// A state with its machine: commands in, outcomes out.
struct SessionState: ~Copyable {
  static let name = KeyspaceName("things")!
  var store = MemoryStore()
  var machine = StateMachine()
  private(set) var index = LogIndex.zero
  var now = LogTime.zero

  func copy() -> SessionState { SessionState(store: store, index: index, now: now) }

  mutating func apply(_ command: Command) throws -> StateMachine.Outcome {
    index = index + 1
    return try machine.apply(command.stamped(at: now), at: index, to: &store)
  }

  /// Puts of the keys `first`, `first` + 1, … each expecting absence.
  mutating func put(
    _ id: SessionID, _ first: UInt64, count: Int = 1, fence: LogIndex = .zero, kind: KeyspaceKind = .plain
  ) throws -> StateMachine.Outcome {
    let operations = (0..<UInt64(count)).map {
      Operation(key: Self.key(first + $0), expectation: .absent, change: .put(value: [1]))
    }
    return try apply(
      .operations(
        OperationBatch(
          keyspace: Self.name, kind: kind, session: id, firstOrdinal: Ordinal(first), fence: fence,
          operations: try EncodedOperations(operations))))
  }

  mutating func open(_ id: SessionID, resumes: Bool = false) throws -> SessionRecord? {
    guard case .opened(let record) = try apply(.openSession(SessionOpening(id, resumes: resumes))) else {
      return nil
    }
    return record
  }

  /// A leader's policy, followed once.
  mutating func expire(_ policy: SessionExpiryPolicy) throws -> StateMachine.Outcome? {
    let uses = store.sessions.records.values.map(\.used).sorted { $0.index < $1.index }
    let alive = store.sessions.table.oldestAlive { from in uses.first { $0.index >= from } }
    #expect(alive == uses.first { !store.sessions.table.isExpired($0) })
    let command = policy.command(now: now, next: index + 1, oldest: uses.first, oldestAlive: alive)
    return try command.map { try apply($0) }
  }

  static func key(_ number: UInt64) -> [UInt8] { Array("key \(number)".utf8) }
  var keys: Int { store.values(of: Self.name).count }
}

extension StateMachine.Outcome {
  var refusal: StateMachine.Refusal? { if case .refused(let refusal) = self { refusal } else { nil } }
  var advance: StateMachine.SessionAdvance? { if case .advanced(let advance) = self { advance } else { nil } }
}
