import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite("Deadlines in the state machine")
struct DeadlineStateTests {
  private static let name = SessionState.name
  private static let (early, late) = (KeyDeadline(clamping: 1000), KeyDeadline(clamping: 2000))

  private final class State {
    var base = SessionState()

    init() throws { try apply(.featureLevel(.deadlines)) }

    /// Each command passes through its encoding.
    @discardableResult
    func apply(_ command: Command) throws -> StateMachine.Outcome {
      try base.apply(try Command(decoding: command.encode()))
    }

    @discardableResult
    func write(_ operations: [Operation], to keyspace: KeyspaceName = name, kind: KeyspaceKind = .plain)
      throws
      -> StateMachine.Outcome
    {
      try apply(
        .operations(
          OperationBatch(keyspace: keyspace, kind: kind, operations: try EncodedOperations(operations))))
    }

    var names: [KeyspaceName] { base.store.records.map(\.name) }
    func entries(_ keyspace: KeyspaceName) -> [[UInt8]: [UInt8]] { base.store.values(of: keyspace) }
  }

  @Test(
    "random batches leave the values and both indexes as a model does",
    arguments: 0..<UInt64(testSize(8, sample: 2)))
  func model(seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    func below(_ bound: Int) -> Int { .random(in: 0..<bound, using: &random) }
    // The last two differ only where the queue cannot hold them.
    let keys: [[UInt8]] =
      [[0], [0, 0], [255]] + [1, 2].map { Array(repeating: 9, count: Limits.keyBytes - 1) + [$0] }
    let state = try State()
    var model: [[UInt8]: (value: [UInt8], deadline: KeyDeadline?)] = [:]
    for _ in 0..<200 {
      let keepsValues = below(3) == 0
      var (operations, conflicts) = ([Operation](), [Ordinal]())
      for ordinal in 1...UInt64(1 + below(4)) {
        let key = keys[below(keys.count)]
        let deadline = [nil, Self.early, Self.late][below(3)]
        var holds = true
        if keepsValues {
          operations.append(Operation(settingDeadline: deadline, of: key))
          holds = model[key] != nil
          model[key]?.deadline = deadline
        } else if below(2) == 0 {
          let (value, isInsert) = ([UInt8(below(256))], below(4) == 0)
          operations.append(
            Operation(key: key, expectation: isInsert ? .absent : .any, value: value, deadline: deadline))
          holds = !isInsert || model[key] == nil
          if holds { model[key] = (value, deadline) }
        } else {
          operations.append(
            deadline.map { Operation(expiring: key, at: $0) } ?? Operation(key: key, change: .delete))
          holds = deadline == nil || deadline == model[key]?.deadline
          if holds { model[key] = nil }
        }
        if !holds { conflicts.append(Ordinal(ordinal)) }
      }
      let outcome = try state.write(operations, to: keepsValues ? Self.name.deadlines : Self.name)
      let deadlines = model.compactMapValues(\.deadline)
      let queue = Dictionary(
        uniqueKeysWithValues: deadlines.map { DeadlineIndex.expiry(of: $0.key, at: $0.value) })
      let agrees =
        state.entries(Self.name) == model.mapValues(\.value) && state.entries(Self.name.expiries) == queue
        && state.entries(Self.name.deadlines) == deadlines.mapValues(\.bytes)
      try #require(outcome == .applied(operations: operations.count, conflicts: conflicts))
      try #require(agrees)
    }
  }

  @Test("writes that set no deadline create no index")
  func noIndex() throws {
    let state = try State()
    try state.write([Operation(expiring: [1], at: Self.early)])
    try state.write([Operation(settingDeadline: Self.early, of: [1])], to: Self.name.deadlines)
    #expect(state.names.isEmpty)
    try state.write([Operation(key: [1], value: [1], deadline: nil)])
    try state.write([Operation(settingDeadline: nil, of: [1])], to: Self.name.deadlines)
    #expect(state.names == [Self.name])
  }

  @Test("a value that is no deadline does not enter the index")
  func invalid() throws {
    let state = try State()
    try state.write([Operation(key: [1], value: [1], deadline: Self.early)])
    let outcome = try state.write([Operation(key: [1], change: .put(value: [5]))], to: Self.name.deadlines)
    #expect(outcome == .applied(operations: 1, conflicts: [Ordinal(1)]))
    #expect(state.entries(Self.name.deadlines) == [[1]: Self.early.bytes])
  }

  @Test("a drop takes the deadlines with it, and an expiry in flight spares the new keyspace")
  func drop() throws {
    let state = try State()
    try state.write([Operation(key: [1], value: [1], deadline: Self.early)])
    try state.apply(.dropKeyspace(Self.name, id: 1))
    #expect(state.names.isEmpty)
    try state.write([Operation(key: [1], value: [2], deadline: nil)])
    try state.write([Operation(expiring: [1], at: Self.early)])
    #expect(state.entries(Self.name) == [[1]: [2]])
    #expect(state.base.store.records.map(\.id) == [4])
  }

  @Test("directories have no deadlines")
  func directory() throws {
    let state = try State()
    let refusal = StateMachine.Outcome.refused(.wrongKind(Self.name, is: .directory))
    try state.write([Operation(key: [1], value: [1], deadline: nil)], kind: .directory)
    #expect(
      try state.write([Operation(key: [1], value: [1], deadline: Self.late)], kind: .directory) == refusal)
    #expect(
      try state.write([Operation(settingDeadline: Self.late, of: [1])], to: Self.name.deadlines) == refusal)
    #expect(state.names == [Self.name])
  }

  @Test("versions begin only after the last deadline has gone, and then allow none")
  func versions() throws {
    let state = try State()
    let note = VersionNote(session: SessionID(high: 1, low: 1), time: 1, writer: "test")
    let enable = Command.version(VersionCommand(Self.name, .enable(.plain, note)))
    try state.write([Operation(key: [1], value: [1], deadline: Self.early)])
    #expect(try state.apply(enable) == .refused(.version(Self.name, .deadlines)))
    try state.write([Operation(settingDeadline: nil, of: [1])], to: Self.name.deadlines)
    try state.apply(enable)
    #expect(state.names == [Self.name, Self.name.history])
    let outcome = try state.write([Operation(settingDeadline: Self.late, of: [1])], to: Self.name.deadlines)
    #expect(outcome == .refused(.version(Self.name, .versioned)))
  }
}
