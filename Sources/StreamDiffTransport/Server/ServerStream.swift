public import NIOCore
public import StreamDiffWire
import StreamDiffCore
import Synchronization

/// The server's end of a streaming call.
public final class ServerStream: Sendable {
  public let path: String
  public let metadata: Metadata
  public let deadline: NIODeadline?
  /// The client's address.
  public let peer: String
  package let caller: Caller
  public let link: ConnectionLink
  private let pipe: CallPipe
  private let server: ServerShared
  private let trailers = Mutex(Metadata())
  private let governor = SharedClosure<@Sendable (_ bytes: Int) async throws -> Void>()
  /// When `governor` last let a message pass; the distant future while it holds one back.
  private let governedUntil: Mutex<NIODeadline> = Mutex(.distantPast)
  /// `nil` unless another handler could still take the call over.
  private let opening: Mutex<Opening?> = Mutex(nil)

  /// What a handler has done with a call that it has not begun to answer. Empty messages are heartbeats.
  package struct Opening: Sendable {
    /// The message that it has taken.
    package var request: ByteBuffer?
    /// The response's head, which may have left with a heartbeat.
    package var head: Metadata = Metadata()

    package init(request: ByteBuffer? = nil) { self.request = request }
  }

  init(
    path: String, metadata: Metadata, deadline: NIODeadline?, peer: String, caller: Caller,
    link: ConnectionLink,
    pipe: CallPipe, server: ServerShared
  ) {
    self.path = path
    self.metadata = metadata
    self.deadline = deadline
    self.peer = peer
    self.caller = caller
    self.link = link
    self.pipe = pipe
    self.server = server
  }

  /// The client's next message; `nil` once it has sent all. Its flow-control credit returns when it is
  /// taken here. One task reads at a time.
  /// - Throws: how the call ended (`ending`).
  public func next() async throws(RPCError) -> ByteBuffer? {
    try await next(splitting: false)?.joined()
  }

  /// - Parameter splitting: whether large messages that arrive from now on are split, which saves their decoder a copy.
  package func next(splitting: Bool) async throws(RPCError) -> SplitMessage? {
    let message = try await pipe.next(splitting: splitting)
    opening.withLock { opening in
      guard let known = opening, let message else { return }
      if known.request?.readableBytes ?? 0 == 0 {
        opening?.request = message.joined()
      } else if message.byteCount > 0 {
        opening = nil
      }
    }
    return message
  }

  /// Prepares `takeOpening`. Call it before the handler starts.
  package func recordOpening() { opening.withLock { $0 = Opening() } }

  /// Takes the call over from a handler that has returned.
  /// - Returns: `nil` if that has sent a message, or has taken more than one.
  package func takeOpening() -> Opening? {
    pipe.dropsEmptyMessages.store(false, ordering: .relaxed)
    return opening.withLock { $0.take() }
  }

  private func noteSending(_ message: ByteBuffer) {
    if message.readableBytes > 0 { opening.withLock { $0 = nil } }
  }

  /// Waits until the connection has space for one more message, of at most so many bytes. Make it then, and send it.
  /// One task reserves at a time.
  /// - Throws: how the call ended.
  public func reserveSpace(for bytes: Int) async throws(RPCError) {
    try await pipe.reserveSpace(for: bytes)
  }

  /// Queues a message, and waits while over `RPCLimits.sendQueueBytes` are unsent.
  /// - Throws: how the call ended.
  public func send(_ message: ByteBuffer) async throws(RPCError) {
    noteSending(message)
    if message.readableBytes > 0, let wait = governor.current {
      governedUntil.withLock { $0 = .distantFuture }
      defer { governedUntil.withLock { $0 = .now() } }
      do { try await wait(message.readableBytes) } catch {
        throw pipe.ending ?? RPCError(.cancelled, "the task that sends was cancelled")
      }
    }
    try await pipe.send(message)
  }

  /// Makes `send` call `wait` with the size of each message but heartbeats. That throws only if it is cancelled.
  package func govern(by wait: (@Sendable (_ bytes: Int) async throws -> Void)?) { governor.set(wait) }

  /// The time since a message last waited for the governor; zero while one does.
  package var timeSinceGoverned: Duration {
    let now = NIODeadline.now()
    return Duration(now - min(now, governedUntil.withLock { $0 }))
  }

  /// Queues a message if there is room, without waiting.
  /// - Returns: `false` where `send` would wait or throw.
  public func offer(_ message: ByteBuffer) -> Bool {
    noteSending(message)
    return pipe.offer(message)
  }

  /// How the call ended before its handler did: CANCELLED when the client cancelled it, `.lost` when the connection or
  /// the stream broke, another status when this server ended it. `nil` while it goes on. (A proxy that loses its client
  /// may cancel too.)
  ///
  /// The handler's task is cancelled as well, so that what reaches its end first may be a `CancellationError`.
  public var ending: RPCError? { pipe.ending }

  /// The next message, which the client must send.
  package func request() async throws -> ByteBuffer {
    guard let bytes = try await next() else {
      throw GRPCStatus(.invalidArgument, "the stream ended without a request")
    }
    return bytes
  }

  /// Sets the response's head, which leaves with the first message.
  package func setInitialMetadata(_ metadata: Metadata) {
    opening.withLock { $0?.head = metadata }
    pipe.setInitialMetadata(metadata)
  }

  /// Discards the empty messages that arrive from now on, so that they do not pile up while the handler does not read.
  package func dropEmptyMessages() { pipe.dropsEmptyMessages.store(true, ordering: .relaxed) }

  /// Makes `send` wait until the connection has taken its message, which saves memory and costs throughput.
  package func queueOneMessage(_ isOn: Bool) { pipe.queuesOneMessage.store(isOn, ordering: .relaxed) }

  /// Waits while the server is short of memory for unsent responses, and this connection has some.
  package func waitWhileSendSpaceIsScarce() async throws {
    while server.isSendSpaceScarce, await link.unsentBytes() > 0 {
      try await Task.sleep(for: .milliseconds(20))
    }
  }

  /// Sends `metadata` with the status when the handler ends; trailers that it throws in an `RPCError` take precedence.
  public func setTrailers(_ metadata: Metadata) {
    trailers.withLock { $0 = metadata }
  }

  /// The error with which a draining server ends unfinished calls: another server takes the call, or this one when it
  /// is back.
  public static let shuttingDown = RPCError(.unavailable, "the server is shutting down")

  /// Lets a draining server discard what the client has not read, because the client can resume the call elsewhere.
  package func markResumable() { pipe.isResumable.store(true, ordering: .relaxed) }

  /// Returns when the server drains. A handler that only waits for its client ends then.
  public func untilDraining() async throws(CancellationError) { try await server.open.untilDraining() }

  /// Throws `shuttingDown` when the server drains.
  package func failWhenDraining() async throws -> Never {
    try await untilDraining()
    throw Self.shuttingDown
  }

  /// Runs `body`, which does nothing but respond to its client: when the server drains, `next` still returns the
  /// messages that have arrived, and then throws UNAVAILABLE.
  public func endingWithServer<Value>(_ body: () async throws -> Value) async throws -> Value {
    try await whenDraining({ [pipe] in pipe.stopReceiving(Self.shuttingDown) }, during: body)
  }

  /// Runs `body`, and calls `listener` on any thread if the server drains before or meanwhile.
  package func whenDraining<Value>(
    _ listener: @escaping @Sendable () -> Void, during body: () async throws -> Value
  )
    async throws -> Value
  {
    let number = server.open.whenDraining(listener)
    defer { server.open.removeListener(number) }
    return try await body()
  }

  /// Ends the call with the result of its handler.
  func finish(_ status: GRPCStatus, _ thrown: Metadata = Metadata()) {
    pipe.end(.finish(status, thrown.isEmpty ? trailers.withLock { $0 } : thrown))
  }
}
