import StreamDiffCore
import StreamDiffPublish
import Testing

@Suite struct DroppedCandidateTests {
  @Test(
    "only a candidate that the server has dropped may be tried again, and only in batches",
    arguments: [true, false], [true, false])
  func droppedCandidate(isByPerson: Bool, usesBatches: Bool) throws {
    let policy = BatchPolicy(size: .percent(50))
    var group = try BatchGroup()
    try group.release(group.push(), policy)
    if isByPerson { try group.move(to: nil) } else { try group.take(.halt(.init(.failed))) }
    var machine = ReleaseMachine(.publish(via: nil), on: .stable, batches: usesBatches ? policy : nil)
    machine.step(.read([try group.position], reports: nil))
    if case .survey = machine.action { machine.step(.surveyed(nil)) }
    let found: Baseline? = if case .push(let baseline) = machine.action { baseline } else { nil }
    #expect(try #require(found).withdrawals.count == (usesBatches && !isByPerson ? 0 : 1))
  }
}
