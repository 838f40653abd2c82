import StreamDiffCore
import StreamDiffTransport
import Synchronization
import Testing
@testable import FilesSupport
import StreamDiffSession

@Suite("reports of a sender to its receiver") struct SenderReportTests {
  private static let pool = ReadPool(threads: 2, queued: 64)

  /// Keeps the first report back until it is opened.
  private final class Gate: SyncTransport {
    private struct State {
      var reports: [AdaptationReport] = []
      var isOpen = false
    }

    private let real: MemoryTransport
    private let state = AsyncCondition(State())

    init(_ real: MemoryTransport) { self.real = real }

    var reports: [AdaptationReport] { state.withLock { $0.reports } }

    func open() { state.update { $0.isOpen = true } }

    var link: ConnectionLink? { nil }
    func send(_ message: SyncMessage) async throws {
      if case .report(let report) = message {
        state.withLock { $0.reports.append(report) }
        await state.wait { $0.isOpen ? () : nil }
      }
      try await real.send(message)
    }
    func receive() async throws -> SyncMessage? { try await real.receive() }
    func finish() async throws -> Bool { try await real.finish() }
  }

  private static func settings(chunk: Int) -> AdaptationSettings {
    var settings = AdaptationSettings()
    (settings.policy, settings.chunk) = (.fixed, chunk)
    // Nothing is sent: the session lasts until the cap is removed.
    settings.rateMax = ByteRate(bytesPerSecond: 1024)
    return settings
  }

  @Test("of reports that cannot be sent only the newest waits", .timeLimit(.minutes(1)))
  func newest() async throws {
    let (client, server) = MemoryTransport.pair()
    let gate = Gate(client)
    var maker = EntryMaker(seed: 4)
    let source = MapContent(maker.entries(200, valueBytes: 1000...1000))
    var options = SenderOptions(keyspace: .default, kind: .plain)
    options.tuning = SessionTuning(Self.settings(chunk: 65536))
    let sender = Task { [options] in
      defer { client.close() }
      return try await SyncSession.runSender(source: source, over: gate, options: options, pool: Self.pool)
    }
    let receiver = Task {
      defer { server.close() }
      let options = ReceiverOptions(keyspace: .default, kind: .plain)
      return try await SyncSession.runReceiver(
        sink: MapSink(), over: server, options: options, pool: Self.pool)
    }
    try await eventually("a report") { !gate.reports.isEmpty }
    for chunk in [1000, 2000, 3000, 4000] {
      options.tuning.change(to: Self.settings(chunk: chunk))
      // Each is a decision of its own, and a report.
      try await eventually("a report of \(chunk)") { options.meter.report?.chunk == UInt32(chunk) }
    }
    #expect(gate.reports.count == 1)
    gate.open()
    try await eventually("a second report") { gate.reports.count >= 2 }
    #expect(gate.reports[1].chunk == 4000)
    var free = Self.settings(chunk: 5000)
    free.rateMax = nil
    options.tuning.change(to: free)
    _ = try await sender.value
    _ = try await receiver.value
    #expect(!gate.reports.contains { 1000...3000 ~= $0.chunk })
  }

  /// A server's end to which the client's requested settings arrive as late as possible: just before the session ends.
  private final class LateHints: SyncTransport {
    private let real: MemoryTransport
    private let held = Mutex<[SyncMessage]>([])

    init(_ real: MemoryTransport) { self.real = real }

    var link: ConnectionLink? { nil }
    var endsByReturning: Bool { true }
    func send(_ message: SyncMessage) async throws { try await real.send(message) }
    func finish() async throws -> Bool { try await real.finish() }
    func receive() async throws -> SyncMessage? {
      while true {
        if let next = held.withLock({ held in held.last?.isHint == false ? held.removeFirst() : nil }) {
          return next
        }
        guard let message = try await real.receive() else { return nil }
        if case .sealResult = message {} else if !message.isHint { return message }
        held.withLock { $0.append(message) }
      }
    }
  }

  @Test("a client learns which settings were not applied, however short the session", .timeLimit(.minutes(1)))
  func short() async throws {
    let (client, server) = MemoryTransport.pair()
    var maker = EntryMaker(seed: 4)
    let source = MapContent(maker.entries(1, valueBytes: 10...10))
    let sender = Task {
      defer { server.close() }
      var options = SenderOptions(keyspace: .default, kind: .plain)
      options.rules.deletions = .allowed
      options.tuning = SessionTuning(given: [.policy])
      return try await SyncSession.runSender(
        source: source, over: LateHints(server), options: options, pool: Self.pool)
    }
    var options = ReceiverOptions(keyspace: .default, kind: .plain)
    options.tuning = SessionTuning(requested: [Setting(name: "policy", value: "fixed")])
    _ = try await SyncSession.runReceiver(sink: MapSink(), over: client, options: options, pool: Self.pool)
    client.close()
    _ = try await sender.value
    #expect(options.meter.report?.rejectedSettings == "policy model in place of fixed")
  }
}

extension SyncMessage {
  fileprivate var isHint: Bool { if case .hint = self { true } else { false } }
}
