public import NIOCore
public import StreamDiffWire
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
    try await pipe.next(splitting: splitting)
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
    try await pipe.send(message)
  }

  /// Queues a message if there is room, without waiting.
  /// - Returns: `false` where `send` would wait or throw.
  public func offer(_ message: ByteBuffer) -> Bool { pipe.offer(message) }

  /// How the call ended before its handler did: CANCELLED when the client cancelled it, `.lost` when the connection or
  /// the stream broke, another status when this server ended it. `nil` while it goes on. (A proxy that loses its client
  /// may cancel too.)
  ///
  /// The handler's task is cancelled as well, so that what reaches its end first may be a `CancellationError`.
  public var ending: RPCError? { pipe.ending }

  /// Sends the response's head now. Without it the head leaves with the first message.
  public func sendInitialMetadata(_ metadata: Metadata) {
    pipe.setInitialMetadata(metadata)
  }

  /// Sets the response's head, which leaves with the first message.
  package func setInitialMetadata(_ metadata: Metadata) { pipe.setInitialMetadata(metadata, isUrgent: false) }

  /// Discards the empty messages that arrive from now on, so that they do not pile up while the handler does not read.
  package func dropEmptyMessages() { pipe.dropsEmptyMessages.store(true, ordering: .relaxed) }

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
