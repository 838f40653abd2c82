import Simulator
import StreamDiffCore
import StreamDiffStorage
import Testing

@Suite struct ControlRecordTests {
  private let directory = TemporaryDirectory()
  private let key = ControlKey(kind: .zones)

  @discardableResult
  private func apply(_ command: Command, to store: StateStore) throws -> StateMachine.Outcome {
    var machine = StateMachine()
    var transaction = try store.transaction()
    let outcome = try machine.apply(command, at: store.appliedIndex + 1, to: &transaction)
    try store.commit(transaction, appliedIndex: store.appliedIndex + 1, term: Term(1))
    return outcome
  }

  @Test("a record changes only from its expected value, and survives a restart")
  func compareAndSet() throws {
    let store = try StateStore.open(directory.path + "/state")
    try apply(.featureLevel(.control), to: store)
    try apply(.control(ControlUpdate(key: key, expected: nil, value: [1])), to: store)
    let stale = try apply(.control(ControlUpdate(key: key, expected: nil, value: [2])), to: store)
    #expect(stale == .refused(.controlChanged))
    try store.close()
    #expect(try StateStore.open(directory.path + "/state").controls[key] == [1])
  }

  @Test("the group root covers the records, and does not depend on flushes")
  func groupRoot() throws {
    func root(after command: Command, flushes: Bool) throws -> GroupRoot {
      let store = try StateStore.open(on: EngineKind.memory.make(in: directory).open())
      for command in [.noop, .featureLevel(.control), command] {
        try apply(command, to: store)
        if flushes { _ = try store.flush() }
      }
      return try store.view().groupRoot()
    }
    let empty = try root(after: .noop, flushes: false)
    #expect(try root(after: .noop, flushes: true) == empty)
    let update = ControlUpdate(key: key, expected: nil, value: [1])
    #expect(try root(after: .control(update), flushes: false) != empty)
  }
}
