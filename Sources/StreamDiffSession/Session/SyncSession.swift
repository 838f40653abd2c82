public import StreamDiffCore

/// The result of a session, with what one connection of it carried.
public struct SyncReport: Sendable {
  public var outcome: SyncOutcome
  /// Operations sent or received.
  public var operations: Int = 0
  public var conflicts: Int = 0
  /// Operation bytes before and after compression.
  public var plainBytes: Int = 0
  public var payloadBytes: Int = 0
  /// Whether the receiver's `Handshake` has ended the call before any write.
  package internal(set) var hasLeft = false
}

/// One StreamDiff session from hello to the end, over any transport: the server's handler and the client run the same
/// code.
public enum SyncSession {
  /// Makes the receiver equal to `source`.
  /// - Parameter opening: the receiver's hello, where it has been read already.
  /// - Throws: `SyncProtocolError`, `SyncLocalError`, what the source throws, or what the transport throws.
  package static func runSender(
    source: some SyncSource, over transport: some SyncTransport, options: SenderOptions, pool: ReadPool,
    opening: SyncMessage? = nil
  ) async throws -> SyncReport {
    let session = SenderSession(source: source, transport: transport, options: options, pool: pool)
    return try await report(of: options.meter) { try await session.run(opening: opening) }
  }

  /// Brings what the sender sends into `sink`.
  /// - Parameter opening: the sender's hello, where it has been read already.
  /// - Throws: `SyncProtocolError`, `SyncLocalError`, what the sink throws, or what the transport throws.
  package static func runReceiver<Sink: SyncSink, Transport: SyncTransport>(
    sink: Sink, over transport: Transport, options: ReceiverOptions, pool: ReadPool,
    opening: SyncMessage? = nil
  ) async throws -> SyncReport {
    var sender: Hello?
    if case .hello(let hello) = opening { sender = hello }
    let session: ReceiverSession<Sink, Transport>
    // Only the session may keep the content, which holds a view of the state.
    do {
      let start = try await sink.open(for: sender)
      try await options.onOpen?(start.content)
      session = ReceiverSession(
        sink: sink, opening: start, sender: sender, transport: transport, options: options, pool: pool)
    }
    var report = try await report(of: options.meter) { try await session.run(opening: opening) }
    report.hasLeft = session.hasLeft
    return report
  }

  /// - Parameter meter: may have counted earlier connections too.
  private static func report(
    of meter: SyncMeter, _ run: () async throws -> SyncOutcome
  ) async throws -> SyncReport {
    let before = [meter.operations, meter.plainBytes, meter.payloadBytes].map(\.value)
    let outcome = try await run()
    let conflicts: UInt64 =
      switch outcome {
      case .sealed(_, _, let conflicts), .differs(_, _, let conflicts): conflicts
      case .equal, .compared: 0
      }
    return SyncReport(
      outcome: outcome, operations: Int(meter.operations.value - before[0]),
      conflicts: Int(clamping: conflicts), plainBytes: Int(meter.plainBytes.value - before[1]),
      payloadBytes: Int(meter.payloadBytes.value - before[2]))
  }
}

extension SyncOutcome {
  package var position: SyncPosition {
    switch self {
    case .equal(let position), .compared(let position, _): position
    case .sealed(let position, _, _), .differs(let position, _, _): position
    }
  }
}

extension SessionID {
  /// Names a new session.
  public static func random() -> SessionID {
    var random = SystemRandomNumberGenerator()
    return SessionID(using: &random)
  }
}
