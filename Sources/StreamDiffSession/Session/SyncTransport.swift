package import NIOCore
public import StreamDiffCore
public import StreamDiffTransport
package import StreamDiffWire

/// Carries a session's messages, in order. Several tasks may send; one receives.
public protocol SyncTransport: Sendable {
  /// Waits while too much is unsent.
  func send(_ message: SyncMessage) async throws

  /// - Returns: `nil` when the peer will send no more.
  /// - Throws: `SyncProtocolError(.dataLoss)` for bytes that are no message.
  func receive() async throws -> SyncMessage?

  /// Nothing more will be sent.
  /// - Returns: whether the peer's end is still to be received: a client waits for its status, while a server's call ends
  ///   by returning.
  func finish() async throws -> Bool

  /// Whether the session ends for both when this side returns, once all it had to say is sent: a server's call.
  var endsByReturning: Bool { get }

  /// Whether the chunks that arrive now were made in this process from a patch, and so have not travelled.
  var hasLocalChunks: Bool { get }

  /// Whether this process has computed the digests in the keys of these pieces, while it decoded a patch.
  func hasVerifiedPieces(in operations: EncodedOperations) -> Bool

  /// The connection below; `nil` where there is none.
  var link: ConnectionLink? { get }
}

extension SyncTransport {
  public var endsByReturning: Bool { false }
  public var hasLocalChunks: Bool { false }
  public func hasVerifiedPieces(in operations: EncodedOperations) -> Bool { false }
}

/// The server's end of a `Sync` call.
package struct ServerSyncTransport: SyncTransport {
  private let stream: ServerStream
  private let timeout: IdleTimeout
  /// The version that the session reads, for the server's hello.
  package var servedVersion: UInt64?
  /// The root of that version, for the hello to a client that sees only a part of it.
  package var versionRoot: Digest?
  /// For the server's hello.
  package var pullResponse: PullResponse?
  package var topMode: TopMode?
  /// For the hello to a client that pushes.
  package var knownLink: KnownLink?
  package var patchEffort: PatchEffort = .thorough
  /// Whether the client has the server's hello already, so that the session's own is left out.
  package var hasGreeted = false
  /// Called before the session gets a request of a comparison. It throws to refuse that.
  package var admitRequest: (@Sendable () throws -> Void)?
  /// The client's latest hint, if it has arrived before an answer and the session has not received it yet.
  private let unread: AsyncCondition<AdaptationHint?> = AsyncCondition(nil)

  /// - Parameter timeout: touched by each message, either way.
  package init(_ stream: ServerStream, timeout: IdleTimeout) {
    (self.stream, self.timeout) = (stream, timeout)
  }

  package func send(_ message: SyncMessage) async throws {
    var message = message
    if case .hello(var hello) = message {
      if hasGreeted { return }
      hello.servedVersion = servedVersion ?? hello.servedVersion
      hello.versionRoot = versionRoot
      hello.pullResponse = pullResponse
      hello.topMode = topMode
      hello.takesPaths = true
      hello.knownLink = knownLink
      if hello.takesPatch { hello.patchEffort = patchEffort }
      message = .hello(hello)
    }
    try await stream.send(message.encode())
    timeout.touch()
  }

  package func receive() async throws -> SyncMessage? {
    if let hint = unread.withLock({ $0.take() }) { return .hint(hint) }
    let message = try await next()
    if case .expand? = message { try admitRequest?() }
    return message
  }

  /// See `ServerStream.queueOneMessage`.
  func queueOneMessage(_ isOn: Bool) { stream.queueOneMessage(isOn) }

  private func next() async throws -> SyncMessage? {
    guard let bytes = try await StreamHeartbeat.next(of: stream, splitting: true) else { return nil }
    timeout.touch()
    return try SyncMessage(arriving: bytes)
  }

  /// Sends a `PatchQuestion` to a pull that has not been greeted yet, and waits for the answer.
  package func ask(_ question: [UInt8]) async throws -> [UInt8] {
    try await send(.rootPatch(question))
    while true {
      switch try await next() {
      case .rootPatch(let answer)?: return answer
      case .hint(let hint)?: unread.withLock { $0 = hint }
      default: throw SyncProtocolError(.protocolViolation, "the receiver has not answered a question")
      }
    }
  }

  /// Reads the settings that the client has requested before its first answer, and times a question that is all padding.
  package func measureReceiver(_ tuning: SessionTuning) async throws -> RootPatchWait.Receiver {
    let roundTrip = try await ContinuousClock().measure { _ = try await ask(PatchQuestion().encoded) }
    let settings = tuning.negotiating(unread.withLock { $0?.settings } ?? [], refused: nil).settings
    var receiver = RootPatchWait.Receiver(settings)
    guard !receiver.wantsFewestBytes else { return receiver }
    let padding = (0..<32 << 10).flatMap { _ in [UInt8](littleEndian: UInt64.random(in: 0 ... .max)) }
    let question = PatchQuestion(padding: padding).encoded
    let time = try await ContinuousClock().measure { _ = try await ask(question) }
    receiver.linkRate = min(
      receiver.linkRate, Double(question.count) / max(time - roundTrip, time / 2).seconds)
    return receiver
  }

  package func finish() async throws -> Bool { false }

  package var endsByReturning: Bool { true }

  package var link: ConnectionLink? { stream.link }
  package var peer: String { stream.peer }

  package var archiveClaim: ArchiveClaim? { ArchiveClaim(stream.metadata) }

  /// Whether the connection broke under the call: its client may come back.
  package var isLost: Bool { if case .lost? = stream.ending { true } else { false } }

  /// Whether the client has cancelled the call, and so has given up its session.
  package var isCancelled: Bool { !isLost && stream.ending?.status.code == .cancelled }
}

/// The client's end of a `Sync` call.
public struct ClientSyncTransport: SyncTransport {
  private let stream: ClientStream
  private let meter: SyncMeter
  /// Gets the version in the server's hello, before the session does.
  var checkVersion: (@Sendable (UInt64?) async throws -> Void)?

  /// - Parameter meter: counts messages received.
  public init(_ stream: ClientStream, meter: SyncMeter) { (self.stream, self.meter) = (stream, meter) }

  public func send(_ message: SyncMessage) async throws { try await stream.send(message.encode()) }

  public func receive() async throws -> SyncMessage? {
    guard let bytes = try await StreamHeartbeat.next(of: stream, splitting: true) else { return nil }
    meter.messages.add(1)
    let message = try SyncMessage(arriving: bytes)
    if case .hello(let hello) = message { try await check(hello) }
    return message
  }

  /// A server without `takesPaths` would also ignore archives, versions and the conditions of a push.
  private func check(_ server: Hello) async throws {
    guard server.takesPaths else { throw SyncProtocolError.serverTooOld }
    try await checkVersion?(server.servedVersion)
  }

  public func finish() async throws -> Bool {
    stream.halfClose()
    return true
  }

  public var link: ConnectionLink? { stream.link }
}

extension SyncMessage {
  /// Decodes a session's message. One that cannot be read was damaged: a peer that follows the contract writes none.
  package init(arriving bytes: ByteBuffer) throws(SyncProtocolError) {
    try self.init(arriving: SplitMessage(bytes))
  }

  fileprivate init(arriving bytes: SplitMessage) throws(SyncProtocolError) {
    do throws(WireError) {
      try self.init(decoding: bytes)
    } catch {
      let code: SyncProtocolError.Code = error.code == .tooLarge ? .limit : .dataLoss
      throw SyncProtocolError(
        code, "a message of \(bytes.byteCount) bytes cannot be read: \(error.detail)")
    }
  }
}

/// Empty messages that keep a session's stream alive on its way through proxies, which cut a stream on which nothing has
/// passed for a while (nginx `grpc_read_timeout`, HAProxy `timeout server`). A side that reads a slow source, syncs a disk
/// or compares has nothing to say for as long as that takes.
///
/// A side says in its metadata that it accepts them. They are no sign of progress, and idle time-outs do not count them.
package enum StreamHeartbeat {
  /// A quarter of the shortest timeout that a proxy is given.
  static let interval = Duration.milliseconds(500)

  /// Metadata of a side that accepts heartbeats.
  package static let metadata = Metadata(fields: [HeaderField("streamdiff-heartbeat", "yes")])

  private static func isAccepted(by peer: Metadata) -> Bool { peer["streamdiff-heartbeat"] == "yes" }

  /// Sends heartbeats until cancelled, or until the call ends.
  package static func begin(on stream: ClientStream) -> Task<Void, any Error> {
    // The server's metadata comes when the call has reached it.
    Task {
      try await repeating {
        if isAccepted(by: stream.initialMetadata) { try await stream.send(ByteBuffer()) }
      }
    }
  }

  /// Sends heartbeats until cancelled, or until the call ends. The client begins its own after the server's first message.
  /// - Parameter crowd: the number of sessions that wait, which makes heartbeats rarer.
  package static func begin(on stream: ServerStream, crowd: @escaping @Sendable () -> Int = { 0 })
    -> Task<Void, any Error>
  {
    guard isAccepted(by: stream.metadata) else { return Task {} }
    stream.dropEmptyMessages()
    stream.setInitialMetadata(metadata)
    return Task { try await repeating(crowd: crowd) { try await stream.send(ByteBuffer()) } }
  }

  private static func repeating(crowd: () -> Int = { 0 }, _ send: () async throws -> Void) async throws {
    while true {
      try await Task.sleep(for: CrowdInterval.stretching(interval, for: crowd()))
      try await send()
    }
  }

  /// The next message that is no heartbeat. From a client that did not announce heartbeats, an empty message is a message.
  package static func next(of stream: ServerStream) async throws(RPCError) -> ByteBuffer? {
    try await next(of: stream, splitting: false)?.joined()
  }

  package static func next(of stream: ClientStream) async throws(RPCError) -> ByteBuffer? {
    try await next(of: stream, splitting: false)?.joined()
  }

  fileprivate static func next(of stream: ServerStream, splitting: Bool) async throws(RPCError)
    -> SplitMessage?
  {
    guard isAccepted(by: stream.metadata) else { return try await stream.next(splitting: splitting) }
    return try await nextFilled(stream.next(splitting:), splitting: splitting)
  }

  fileprivate static func next(of stream: ClientStream, splitting: Bool) async throws(RPCError)
    -> SplitMessage?
  {
    try await nextFilled(stream.next(splitting:), splitting: splitting)
  }

  private static func nextFilled(
    _ next: (Bool) async throws(RPCError) -> SplitMessage?, splitting: Bool
  ) async throws(RPCError) -> SplitMessage? {
    while true {
      let message = try await next(splitting)
      if message?.byteCount != 0 { return message }
    }
  }
}
