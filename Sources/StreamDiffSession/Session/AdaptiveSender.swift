package import NIOCore
package import StreamDiffCore
package import StreamDiffTransport
import Synchronization

/// Runs a session's controller, chunker and codecs for a stream of whole messages, such as Raft appends.
///
/// One task at a time sends. The caller limits the bytes in flight.
package final class AdaptiveSender: Sendable {
  /// Compression must not delay event loops, timers or client reads, so it has threads of its own.
  private static let pool = ReadPool(threads: 4, queued: 16)

  package let meter: SyncMeter
  private let tuning: SessionTuning
  private let adaptation: SenderAdaptation
  private let writer = Mutex(MessageChunkWriter())
  private let flight = Mutex(InFlightWindow(credit: .max))

  package init(tuning: SessionTuning) {
    var options = SenderOptions(keyspace: .default, kind: nil)
    options.tuning = tuning
    self.tuning = tuning
    meter = options.meter
    adaptation = SenderAdaptation(options)
    // Every member that reads chunks also reads Snappy.
    adaptation.begin(peerTakesSnappy: true)
  }

  /// Samples the connection and adapts until the task is cancelled. Nothing can be sent afterwards.
  package func adapt(to link: ConnectionLink) async throws {
    defer { adaptation.flow.leave() }
    try await adaptation.run(link) { _ in }
  }

  /// Runs `body`, which waits for the next message. With a full window in flight, that is a wait for the receiver.
  package func idle<Value>(_ body: () async throws -> Value) async rethrows -> Value {
    let isWindowFull = meter.bytesInFlight >= Limits.appendBytesInFlight.lowerBound
    return try await adaptation.wait(for: isWindowFull ? .credit : .source, body)
  }

  // MARK: Sending

  /// Whether a message of this size should be sent in chunks, to be compressed or paced.
  package func wantsChunks(forMessageOf bytes: Int) -> Bool {
    let report = meter.report
    let encoding = adaptation.decision.settings.encoding
    return encoding.paysOff(forMessageOf: bytes, minRTT: report?.minRTT ?? .zero, rtt: report?.rtt ?? .zero)
      || tuning.settings.rateMax != nil
  }

  /// Whether the link is slow enough for patches. Any link is if a client's patch has named their base.
  package func wantsPatches(isBaseKnown: Bool) -> Bool {
    isBaseKnown ? tuning.settings.delta != .never : adaptation.wantsMemberPatches
  }

  /// Sends a message that is compressed already. It would tell the controller that its codec gains nothing.
  package func send(compressed message: ByteBuffer, _ send: (ByteBuffer) async throws -> Void) async throws {
    meter.plainBytes.add(message.readableBytes)
    meter.payloadBytes.add(message.readableBytes)
    try await adaptation.wait(for: .room) { try await send(message) }
  }

  /// Counts a message that the caller has sent as it is.
  package func sentPlain(_ bytes: Int) {
    meter.plainBytes.add(bytes)
    meter.payloadBytes.add(bytes)
    guard adaptation.decision.settings.encoding.codec == .none else { return adaptation.bypassedCodec() }
    adaptation.encoded(plainBytes: bytes, payloadBytes: bytes, as: .plain, in: .zero)
  }

  /// Sends a message that had to queue. Even a small one is compressed now, unless the controller has chosen no codec.
  package func send(
    _ message: ByteBuffer, plain: (ByteBuffer) async throws -> Void, chunked: (Chunk) async throws -> Void
  ) async throws {
    guard wantsChunks(forMessageOf: .max) else {
      sentPlain(message.readableBytes)
      probe { Array(message.readableBytesView.suffix(CodecProbe.sampleBytes)) }
      return try await adaptation.wait(for: .room) { try await plain(message) }
    }
    try await withTaskExecutorPreference(Self.pool) {
      try writer.withLock { try $0.begin(Array(buffer: message)) }
      while let chunk = try nextChunk() {
        try await adaptation.waitForRate(toSend: chunk.payload.count)
        try await adaptation.wait(for: .room) { try await chunked(chunk) }
      }
    }
  }

  private func nextChunk() throws -> Chunk? {
    try writer.withLock { writer in
      let start = ContinuousClock.now
      guard let chunk = try writer.nextChunk(settings: adaptation.decision.settings) else { return nil }
      adaptation.encoded(chunk, as: writer.encoding, in: start.duration(to: .now))
      meter.plainBytes.add(Int(chunk.header.plainLength))
      meter.payloadBytes.add(chunk.payload.count)
      probe { writer.recentPlain(CodecProbe.sampleBytes) }
      return chunk
    }
  }

  /// Tries other compression levels on a sample, if the controller has asked for that.
  private func probe(_ sample: () -> [UInt8]) {
    guard let levels = adaptation.takeProbe() else { return }
    let sample = sample()
    _ = Self.pool.submit { [adaptation] in
      adaptation.probed(levels.compactMap { CodecProbeResult(of: sample, level: $0) })
    }
  }

  // MARK: Acknowledgements

  /// Counts `bytes` as in flight until the receiver acknowledges `ordinal`.
  package func expectAcknowledgement(of bytes: Int, at ordinal: Ordinal) {
    updateFlight { $0.sent(bytes, lastOrdinal: ordinal, now: adaptation.now) }
  }

  package func acknowledged(through ordinal: Ordinal) {
    updateFlight { flight in
      let (bytes, delay) = flight.acknowledged(through: ordinal, now: adaptation.now)
      adaptation.acknowledged(bytes, delay: delay)
    }
  }

  /// The receiver has dropped what is in flight.
  package func rejected() { updateFlight { $0 = InFlightWindow(credit: .max) } }

  private func updateFlight(_ change: (inout InFlightWindow) -> Void) {
    flight.withLock { flight in
      change(&flight)
      meter.update(bytesInFlight: flight.bytesInFlight)
    }
  }
}
