package import StreamDiffCore
package import StreamDiffTransport

/// One end of a call whose sender and receiver run in the same process. There is no link to adapt to, so it carries no
/// reports or requested settings, and no deltas.
package struct InProcessTransport: SyncTransport {
  /// The messages of one direction, and the error that ended them.
  private final class Pipe: Sendable {
    let messages = BoundedChannel<SyncMessage>(capacity: InProcessTransport.waitingMessages)
    /// `nil` until that is known. A cancelled `send` closes `messages` before its sender has thrown its error.
    let ending: AsyncCondition<Result<Void, any Error>?>

    init(mayFail: Bool) { ending = AsyncCondition(mayFail ? nil : .success(())) }

    func end(_ result: Result<Void, any Error>) {
      ending.update { $0 = $0 ?? result }
      messages.finish()
    }
  }

  /// With `chunkBytes`, this limits the memory between the two ends.
  private static let waitingMessages = 4
  fileprivate static let chunkBytes = 256 << 10

  private let input: Pipe
  private let output: Pipe
  package let endsByReturning: Bool

  /// Runs both ends of a call. If `serve` fails, the client receives its error after its last message.
  package static func call<Value: Sendable>(
    serving serve: @escaping @Sendable (InProcessTransport) async throws -> Void,
    _ client: (InProcessTransport) async throws -> Value
  ) async throws -> Value {
    let (requests, responses) = (Pipe(mayFail: false), Pipe(mayFail: true))
    return try await withThrowingTaskGroup(of: Void.self) { group in
      defer { group.cancelAll() }
      group.addTask {
        defer { requests.messages.finish() }
        do {
          try await serve(InProcessTransport(input: requests, output: responses, endsByReturning: true))
          responses.end(.success(()))
        } catch {
          responses.end(.failure(error))
        }
      }
      return try await client(InProcessTransport(input: responses, output: requests, endsByReturning: false))
    }
  }

  package var link: ConnectionLink? { nil }

  package func send(_ message: SyncMessage) async throws {
    var message = message
    switch message {
    case .report: return
    case .hello(var hello):
      hello.takesDeltas = false
      hello.takesHeldPieces = false
      message = .hello(hello)
    case .hint(var hint):
      hint.settings = []
      message = .hint(hint)
    default: break
    }
    await withTaskCancellationHandler { [message] in
      await output.messages.put(message)
    } onCancel: {
      output.messages.finish()
    }
    try Task.checkCancellation()
  }

  package func receive() async throws -> SyncMessage? {
    let message = await withTaskCancellationHandler {
      await input.messages.take()
    } onCancel: {
      input.end(.success(()))
    }
    try Task.checkCancellation()
    if message == nil { try await input.ending.waitUnlessCancelled { $0 }.get() }
    return message
  }

  package func finish() async throws -> Bool {
    guard !endsByReturning else { return false }
    output.messages.finish()
    return true
  }
}

extension SenderOptions {
  /// Makes a sender use plain chunks of one size, with each file's pieces in file order.
  package mutating func adaptToInProcessTransport() {
    var settings = AdaptationSettings()
    settings.policy = .fixed
    settings.chunk = InProcessTransport.chunkBytes
    settings.codec = .none
    settings.delta = .never
    common.tuning = SessionTuning(settings)
    keepsFileOrder = true
  }
}

extension SyncSession {
  /// Makes `sink` equal to `source`, within this process.
  package static func copy(
    _ source: some SyncSource, to sink: some SyncSink, options: SenderOptions, pool: ReadPool
  ) async throws -> SyncReport {
    var sending = options
    sending.adaptToInProcessTransport()
    return try await receiving(into: sink, from: options, pool: pool) { transport in
      try await runSender(source: source, over: transport, options: sending, pool: pool)
    }
  }

  /// Runs a receiver beside `send`, within this process.
  static func receiving<Value: Sendable>(
    into sink: some SyncSink, from sender: SenderOptions, pool: ReadPool,
    _ send: (InProcessTransport) async throws -> Value
  ) async throws -> Value {
    let options = ReceiverOptions(keyspace: sender.keyspace, kind: sender.kind, session: sender.session)
    return try await InProcessTransport.call { transport in
      let opening = try await transport.receive()
      _ = try await runReceiver(sink: sink, over: transport, options: options, pool: pool, opening: opening)
    } _: { transport in
      try await send(transport)
    }
  }
}
