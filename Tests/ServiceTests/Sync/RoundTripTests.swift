import NIOCore
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import Synchronization
import Testing
@testable import FilesSupport

@Suite("round trips through a proxy") struct RoundTripTests {
  private static let pool = ReadPool(threads: 2, queued: 64)
  private static let delay = Duration.milliseconds(100)

  /// Round trips of PINGs in a session's trace.
  private final class Pings: Sendable {
    let all = Mutex<[Duration]>([])
    var trace: AdaptationTrace {
      { [self] line in
        guard case .decision(let observation, _) = line, let ping = observation.pingRTT else { return }
        all.withLock { $0.append(ping) }
      }
    }
  }

  /// With `isHeld` no content is sent until the cap is removed.
  private static func settings(isHeld: Bool) -> AdaptationSettings {
    var settings = AdaptationSettings()
    if isHeld { settings.rateMax = ByteRate(bytesPerSecond: 1024) }
    return settings
  }

  @Test(
    "a push through a proxy measures the round trip to the server, which its kernel does not know",
    .timeLimit(.minutes(1)))
  func push() async throws {
    try await withServer { server, _ in
      let proxy = try await DelayingProxy.start(to: server.port, delay: TimeAmount(Self.delay))
      let client = try await RPCClient.connect(host: "127.0.0.1", port: proxy.port)
      var maker = EntryMaker(seed: 6)
      let source = MapContent(maker.entries(200, valueBytes: 1000...1000))
      let pings = Pings()
      var options = SenderOptions(keyspace: .default, kind: .plain)
      options.tuning = SessionTuning(Self.settings(isHeld: true))
      options.controller.trace = pings.trace
      let push = Task { [options] in
        try await SyncClient(client, pool: Self.pool).push(source, options: options)
      }
      var learned: AdaptationReport?
      try await eventually("a round trip to the server") {
        learned = options.meter.report
        return learned?.minRTT ?? .zero >= Self.delay * 2
      }
      options.tuning.change(to: Self.settings(isHeld: false))
      _ = try await push.value
      let measured = pings.all.withLock { $0 }
      #expect(!measured.isEmpty && measured.allSatisfy { $0 >= Self.delay * 2 })
      #expect(learned?.rtt ?? .zero >= Self.delay * 2)
      await client.close()
      try await proxy.close()
    }
  }

  @Test("a server that sends measures as its client does", .timeLimit(.minutes(1)))
  func pull() async throws {
    try await withServer { server, direct in
      var maker = EntryMaker(seed: 6)
      let source = MapContent(maker.entries(200, valueBytes: 1000...1000))
      var options = ReceiverOptions(keyspace: .default, kind: .plain)
      _ = try await SyncClient(direct, pool: Self.pool).push(source, options: SenderOptions(options.common))

      let proxy = try await DelayingProxy.start(to: server.port, delay: TimeAmount(Self.delay))
      let client = try await RPCClient.connect(host: "127.0.0.1", port: proxy.port)
      options.tuning = SessionTuning(requested: [Setting(name: "rate-max", value: "1KiB")])
      options.meter = SyncMeter()
      let sink = MapSink()
      let pull = Task { [options] in
        try await SyncClient(client, pool: Self.pool).pull(into: sink, options: options)
      }
      // The server reports once the client's settings have arrived: not before the first of its PINGs is back.
      try await eventually("a round trip to the server") {
        options.meter.report?.minRTT ?? .zero >= Self.delay * 2
      }
      options.tuning.change(to: AdaptationSettings())
      _ = try await pull.value
      #expect(sink.entries == source.entries)
      await client.close()
      try await proxy.close()
    }
  }
}
