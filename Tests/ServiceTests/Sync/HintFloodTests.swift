import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import Synchronization
import Testing
@testable import FilesSupport

@Suite("a receiver that floods its sender with hints") struct HintFloodTests {
  private static let pool = ReadPool(threads: 2, queued: 64)
  private static let count: UInt32 = 20_000

  /// The sender's end: behind the receiver's hello come `count` hints, each another one.
  private final class Flood: SyncTransport {
    private let real: MemoryTransport
    private let next = Mutex<UInt32?>(nil)

    init(_ real: MemoryTransport) { self.real = real }

    var link: ConnectionLink? { nil }
    func send(_ message: SyncMessage) async throws { try await real.send(message) }
    func finish() async throws -> Bool { try await real.finish() }
    func receive() async throws -> SyncMessage? {
      let number = next.withLock { next in
        defer { if let number = next, number <= count { next = number + 1 } }
        return next
      }
      if let number, number <= count {
        var hint = AdaptationHint()
        hint.chunkMaximum = 4096 + number
        return .hint(hint)
      }
      let message = try await real.receive()
      if number == nil, case .hello = message { next.withLock { $0 = 1 } }
      return message
    }
  }

  /// With `isHeld` no content is sent until the cap is removed.
  private static func settings(isHeld: Bool) -> AdaptationSettings {
    var settings = AdaptationSettings()
    if isHeld { settings.rateMax = ByteRate(bytesPerSecond: 1024) }
    return settings
  }

  @Test(
    "the sender follows and traces one hint for each sample at most, and the last one",
    .timeLimit(.minutes(1)))
  func flood() async throws {
    let (client, server) = MemoryTransport.pair()
    var maker = EntryMaker(seed: 4)
    let source = MapContent(maker.entries(200, valueBytes: 1000...1000))
    let lines = Mutex<[TraceLine]>([])
    var options = SenderOptions(keyspace: .default, kind: .plain)
    options.tuning = SessionTuning(Self.settings(isHeld: true))
    options.controller.trace = { line in lines.withLock { $0.append(line) } }
    let sender = Task { [options] in
      defer { client.close() }
      return try await SyncSession.runSender(
        source: source, over: Flood(client), options: options, pool: Self.pool)
    }
    let receiver = Task {
      defer { server.close() }
      let options = ReceiverOptions(keyspace: .default, kind: .plain)
      return try await SyncSession.runReceiver(
        sink: MapSink(), over: server, options: options, pool: Self.pool)
    }
    try await eventually("the last hint") {
      lines.withLock { lines in
        lines.contains {
          if case .hint(let hint, _) = $0 { hint.chunkMaximum == 4096 + Self.count } else { false }
        }
      }
    }
    options.tuning.change(to: Self.settings(isHeld: false))
    _ = try await sender.value
    _ = try await receiver.value
    let traced = lines.withLock { $0 }
    let hints = traced.count { if case .hint = $0 { true } else { false } }
    let samples = traced.count { if case .decision = $0 { true } else { false } }
    #expect(hints >= 2 && hints <= samples + 1, "\(hints) hints and \(samples) samples")
    // Hints that were skipped have changed nothing.
    var replay = TraceReplay()
    for line in traced { try replay.receive(line) }
    #expect(replay.decisions == samples)
  }
}
