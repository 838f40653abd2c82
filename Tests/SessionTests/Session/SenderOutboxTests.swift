import StreamDiffCore
import StreamDiffTransport
import Testing
@testable import FilesSupport
import StreamDiffSession

@Suite("the one way out of a sending session", .timeLimit(.minutes(1))) struct SenderOutboxTests {
  private static let hello = SyncMessage.hello(Hello(role: .sender, keyspace: .default))
  private static let report = SyncMessage.report(AdaptationReport())

  /// A server's end that accepts a hello only while `isOpen`, and records what it has accepted.
  private final class Recorder: SyncTransport {
    struct State {
      var isOpen = true
      var refusesAll = false
      var begun = 0
      var accepted: [SyncMessage] = []
      var acceptedAtFinish: Int?
    }

    struct Refusal: Error {}

    let state = AsyncCondition(State())

    var accepted: [SyncMessage] { state.withLock { $0.accepted } }
    var link: ConnectionLink? { nil }
    var endsByReturning: Bool { true }

    func send(_ message: SyncMessage) async throws {
      state.update { $0.begun += 1 }
      if state.withLock({ $0.refusesAll }) { throw Refusal() }
      if case .hello = message { try await state.waitUnlessCancelled { $0.isOpen ? () : nil } }
      state.update { $0.accepted.append(message) }
    }

    func receive() async throws -> SyncMessage? { nil }

    func finish() async throws -> Bool {
      state.update { $0.acceptedAtFinish = $0.accepted.count }
      return false
    }
  }

  @Test("a posted hello leaves first, even if the task that sends posts never runs")
  func postedFirst() async throws {
    let recorder = Recorder()
    let outbox = SenderOutbox(recorder)
    outbox.post(Self.hello)
    try await outbox.send(Self.report)
    outbox.post(.signatureRequest([1]))
    try await outbox.send(.outline([2]))
    outbox.post(.signatureRequest([3]))
    _ = try await outbox.finish()
    #expect(
      recorder.accepted == [
        Self.hello, Self.report, .signatureRequest([1]), .outline([2]), .signatureRequest([3]),
      ])
    #expect(recorder.state.withLock { $0.acceptedAtFinish } == 5)
  }

  @Test("a task that is cancelled while it waits for the hello sends nothing")
  func waitsForTheHello() async throws {
    let recorder = Recorder()
    recorder.state.update { $0.isOpen = false }
    let outbox = SenderOutbox(recorder)
    outbox.post(Self.hello)
    outbox.close()
    async let posting: Void = outbox.sendPosted()
    await recorder.state.wait { $0.begun == 1 ? () : nil }
    let overtaking = Task { try await outbox.send(Self.report) }
    overtaking.cancel()
    await #expect(throws: CancellationError.self) { try await overtaking.value }
    recorder.state.update { $0.isOpen = true }
    try await posting
    #expect(recorder.accepted == [Self.hello])
  }

  @Test("a refused report is no failure, but any other refused message is")
  func refusals() async throws {
    let recorder = Recorder()
    let outbox = SenderOutbox(recorder)
    try await outbox.send(Self.hello)
    recorder.state.update { $0.refusesAll = true }
    try await outbox.send(Self.report)
    await #expect(throws: Recorder.Refusal.self) { try await outbox.send(.outline([1])) }
    #expect(recorder.state.withLock { $0.begun } == 3)
  }

  @Test("a session that finds equal roots sends its last report after its hello")
  func equalRoots() async throws {
    let recorder = Recorder()
    recorder.state.update { $0.isOpen = false }
    let source = MapContent([[1]: [2]])
    var opening = Hello(role: .receiver, keyspace: .default)
    opening.root = source.tree.root
    let hello = SyncMessage.hello(opening)
    let template = SenderOptions(keyspace: .default, kind: .plain)
    let options = SessionSeries(template, requested: [Setting(name: "delta", value: "never")]).next()
    async let session = SyncSession.runSender(
      source: source, over: recorder, options: options, pool: ReadPool(threads: 1, queued: 4),
      opening: hello)
    try await eventually("the last decision") { options.meter.report != nil }
    #expect(recorder.accepted.isEmpty)
    recorder.state.update { $0.isOpen = true }
    _ = try await session
    let accepted = recorder.accepted
    guard accepted.count == 2, case .hello = accepted[0], case .report = accepted[1] else {
      Issue.record("the session has sent \(accepted)")
      return
    }
  }
}
