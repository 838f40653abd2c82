import Glibc
public import NIOCore
public import NIOPosix
package import StreamDiffCore
public import StreamDiffWire
import Synchronization

/// A connection to a gRPC server. It does not reconnect: a call that failed as unreachable may be tried on a new one.
public final class RPCClient: Sendable {
  private let channel: any Channel
  private let queue: EventLoopQueue
  private let connection: NIOLoopBound<ClientConnection>
  private let limits: RPCLimits
  private let authority: String
  private let scheme: String
  /// `nil` for cleartext.
  private let handshake: TLSHandshake?
  private let bytes: ByteCounters
  /// How long the TCP connection and a proxy's tunnel took to open, which is at least one round trip.
  private let connectTime: Duration
  private let commonMetadata = Mutex(Metadata())
  /// The client that owns the connection, unless this one does.
  private let owner: RPCClient?

  private init(
    channel: any Channel, queue: EventLoopQueue, connection: NIOLoopBound<ClientConnection>,
    limits: RPCLimits, authority: String, scheme: String, handshake: TLSHandshake?,
    bytes: ByteCounters, connectTime: Duration, owner: RPCClient? = nil
  ) {
    self.owner = owner
    self.channel = channel
    self.queue = queue
    self.connection = connection
    self.limits = limits
    self.authority = authority
    self.scheme = scheme
    self.handshake = handshake
    self.bytes = bytes
    self.connectTime = connectTime
  }

  deinit { if owner == nil { queue.post { [connection] in connection.value.shutDown() } } }

  /// - Parameter connectTimeout: starts when `host` has been resolved.
  /// - Throws: `.unreachable`.
  public static func connect(
    host: String, port: Int, limits: RPCLimits = RPCLimits(), connectTimeout: Duration = .seconds(10),
    group: any EventLoopGroup = MultiThreadedEventLoopGroup.singleton
  ) async throws(RPCError) -> RPCClient {
    try await begin(
      host: host, port: port, tls: nil, limits: limits, connectTimeout: connectTimeout, group: group)
  }

  /// Connects, and with TLS returns when both sides have accepted each other.
  /// - Parameters:
  ///   - isControl: whether the connection belongs to the `ControlLane`.
  ///   - handshakes: the attempts to make while the other side closes the connection during the handshake.
  ///   - redialInterval: see `redialing`; `nil` for one attempt.
  ///   - awaitsAcceptance: `false` returns a round trip sooner, when this side has accepted the server. If a call then fails,
  ///     `isUnconfirmed` and `refusal` tell whether the server has refused this side.
  /// - Throws: `TLSError` if one side refuses the other, or `RPCError.unreachable`.
  package static func connect(
    host: String, port: Int, tls: TLSCredentials?, limits: RPCLimits, connectTimeout: Duration,
    group: any EventLoopGroup, isControl: Bool = false, proxy: HTTPProxy? = nil, handshakes: Int = 1,
    redialInterval: Duration? = nil, awaitsAcceptance: Bool = true
  ) async throws -> RPCClient {
    var handshakes = handshakes
    func open(with tls: TLSCredentials?) async throws -> RPCClient {
      @Sendable func attempt() async throws -> RPCClient {
        try await begin(
          host: host, port: port, tls: tls, limits: limits, connectTimeout: connectTimeout, group: group,
          isControl: isControl, proxy: proxy)
      }
      guard let redialInterval else { return try await attempt() }
      return try await redialing(every: redialInterval, for: connectTimeout, attempt)
    }
    guard let tls else { return try await open(with: nil) }
    while true {
      let client = try await open(with: tls)
      guard let handshake = client.handshake else { preconditionFailure("a TLS connection has a handshake") }
      let outcome = (try? await handshake.wait(forAcceptance: awaitsAcceptance)) ?? .closed
      if case .closed = outcome { client.channel.close(promise: nil) }
      switch outcome {
      case .established: return client
      case .broken(let reason): throw RPCError.unreachable("\(client.authority): \(reason)")
      case .closed:
        handshakes -= 1
        if handshakes > 0, !Task.isCancelled { continue }
        throw RPCError.unreachable("\(client.authority): the connection closed during the TLS handshake")
      case .cleartext:
        guard tls.files.mode == .optional else {
          let reason = "\(client.authority) does not use TLS; give it certificates, or use --tls optional"
          tls.log.refused(.connection, reason)
          throw TLSError(reason, isFromUntrustedPeer: true)
        }
        return try await open(with: nil)
      case .refused(let reason):
        if let refusal = await handshake.explain(reason, at: client.authority) { throw refusal }
      }
    }
  }

  package var usesTLS: Bool { handshake != nil }

  /// Whether the server has yet to show that it accepts this side's certificate.
  package var isUnconfirmed: Bool { if case .established? = handshake?.outcome { false } else { usesTLS } }

  /// Whether the server has refused this side's certificate.
  package var isRefused: Bool { if case .refused? = handshake?.outcome { true } else { false } }

  /// The error with which `connect` would have failed, had it awaited the server's acceptance.
  /// - Returns: `nil` if the server has refused nothing, or if another connection may succeed.
  package func refusal() async -> TLSError? {
    guard case .refused(let reason)? = handshake?.outcome else { return nil }
    return await handshake?.explain(reason, at: authority)
  }

  /// - Throws: `RPCError.lost` if the connection ends before the server has accepted this side.
  package func waitForAcceptance() async throws {
    _ = try await handshake?.wait(forAcceptance: true)
    if isUnconfirmed { throw RPCError.lost("the connection closed during the TLS handshake") }
  }

  /// Opens the socket, and starts the handshake if there is one.
  /// - Parameter prepare: adds the first handlers, for a server whose TLS is not that of a StreamDiff group.
  static func begin(
    host: String, port: Int, tls: TLSCredentials?, limits: RPCLimits, connectTimeout: Duration,
    group: any EventLoopGroup, isControl: Bool = false, proxy: HTTPProxy? = nil, scheme: String = "http",
    prepare: (@Sendable (any Channel) throws -> Void)? = nil
  ) async throws(RPCError) -> RPCClient {
    let bytes = ByteCounters()
    let queue = EventLoopQueue(for: isControl ? ControlLane.loop : group.next())
    let authority = Self.authority(host: host, port: port)
    guard UInt16(exactly: port) != nil else { throw .unreachable("\(authority): the port is out of range") }
    do {
      let addresses = try await NameResolver.shared.addresses(of: proxy?.host ?? host)
      let bootstrap = ClientBootstrap(group: queue.loop)
        .resolver(ResolvedHost(addresses: addresses, loop: queue.loop))
        .connectTimeout(TimeAmount(connectTimeout))
        .channelOption(.tcpOption(.tcp_nodelay), value: 1)
        .channelOption(.writeBufferWaterMark, value: .forConnections)
        .channelOption(.recvAllocator, value: AdaptiveRecvByteBufferAllocator.forConnections)
      typealias Parts = (
        channel: any Channel, connection: NIOLoopBound<ClientConnection>,
        handshake: TLSHandshake?
      )
      @Sendable func addHandlers(to channel: any Channel) throws -> Parts {
        try prepare?(channel)
        let connection = try ClientConnection(limits: limits, queue: queue, bytes: bytes)
        if isControl { connection.session.ping(ControlLane.ping) }
        let connector = try tls.map {
          try TLSConnector(
            on: channel, for: connection, host: host, credentials: $0,
            timeout: Duration(limits.prefaceTimeout), isControl: isControl)
        }
        try channel.pipeline.syncOperations.addHandler(connection)
        return (channel, NIOLoopBound(connection, eventLoop: channel.eventLoop), connector?.handshake)
      }
      let start = ContinuousClock.now
      let parts: Parts
      if let proxy {
        let channel = try await bootstrap.connect(host: proxy.host, port: proxy.port).get()
        try await ProxyTunnel.open(
          to: authority, on: channel, of: proxy, timeout: Duration(limits.prefaceTimeout))
        parts = try await channel.eventLoop.submit { try addHandlers(to: channel) }.get()
      } else {
        parts = try await bootstrap.connect(host: host, port: port) { channel in
          channel.eventLoop.makeCompletedFuture { try addHandlers(to: channel) }
        }
      }
      return RPCClient(
        channel: parts.channel, queue: queue, connection: parts.connection, limits: limits,
        authority: authority, scheme: tls == nil ? scheme : "https", handshake: parts.handshake, bytes: bytes,
        connectTime: .now - start)
    } catch {
      throw .unreachable((proxy == nil ? "\(authority): " : "") + Self.reason(error))
    }
  }

  /// The value of `:authority`. An IPv6 address stands in brackets (RFC 3986 §3.2.2), without its zone, which has a
  /// meaning only on this machine.
  package static func authority(host: String, port: Int) -> String {
    host.contains(":") ? "[\(host.prefix { $0 != "%" })]:\(port)" : "\(host):\(port)"
  }

  /// Prefers the system's message, which a person can act on.
  static func reason(_ error: any Error) -> String {
    guard let failure = error as? NIOConnectionError else { return "\(error)" }
    let causes = failure.connectionErrors.map { single in
      (single.error as? IOError).map { String(cString: strerror($0.errnoCode)) } ?? "\(single.error)"
    }
    return causes.first ?? "the name has no address"
  }

  /// Runs tasks on the connection's loop: one that prefers it (`withTaskExecutorPreference`) sends and takes messages
  /// without a change of thread. It must not block there.
  public var executor: any TaskExecutor { queue }
  /// The loop of `executor`.
  package var loop: any EventLoop { queue.loop }

  /// Socket bytes since the connection was opened.
  public var bytesSent: UInt64 { bytes.sent.load(ordering: .relaxed) }
  public var bytesReceived: UInt64 { bytes.received.load(ordering: .relaxed) }

  /// The timeout for a call that the server should answer within `time`. It adds two round trips, for a packet that is lost.
  package func timeout(allowing time: Duration) -> Duration { time + min(connectTime * 2, .seconds(20)) }

  /// Sends `metadata` with every later call.
  package func attach(_ metadata: Metadata) { commonMetadata.withLock { $0 = metadata } }

  /// Calls `body` on the connection's loop when a response has another list of addresses than the one before; see `AddressSource`.
  package func onNewAddresses(_ body: @escaping @Sendable (String) -> Void) {
    queue.post { [connection] in connection.value.onNewAddresses = body }
  }

  /// Applies to the calls that begin later.
  package func checkGroup(by check: GroupCheck) {
    queue.post { [connection] in connection.value.groupCheck = check }
  }

  /// `nil` without TLS.
  package var serverCertificate: Certificate? { handshake?.serverCertificate }

  /// Whether this side would accept the same server at another host.
  package func acceptsServer(as host: String) -> Bool {
    handshake?.serverCertificate?.isValid(forHost: host) ?? true
  }

  /// Can close a connection without keeping it open. A call may outlive the client that began it.
  package struct Handle: Sendable {
    fileprivate let channel: any Channel
    package let abort: @Sendable () -> Void
    /// Replaces the interval and the timeout of the keepalive.
    package let changeKeepalive: @Sendable (RPCLimits) -> Void

    package var isOpen: Bool { channel.isActive }
  }

  package var handle: Handle {
    Handle(channel: channel) { [queue, connection] in
      queue.post { connection.value.closeNow("the client moves to another server") }
    } changeKeepalive: { [queue, connection] limits in
      queue.post { connection.value.changeKeepalive(to: limits) }
    }
  }

  /// A client on the same connection whose calls also carry `fields`.
  package func adding(_ fields: [HeaderField]) -> RPCClient {
    let client = RPCClient(
      channel: channel, queue: queue, connection: connection, limits: limits, authority: authority,
      scheme: scheme, handshake: handshake, bytes: bytes, connectTime: connectTime, owner: withoutAddedFields)
    client.attach(Metadata(fields: commonMetadata.withLock { $0.fields } + fields))
    return client
  }

  /// The client from which `adding` has made this one, or else this one.
  package var withoutAddedFields: RPCClient { owner ?? self }

  /// Waits for the server's first bytes: the kernel also accepts connections for a process that is frozen. After
  /// `timeout` the connection closes, and calls report why. One task waits at a time.
  /// - Returns: whether the server has answered.
  @discardableResult
  package func untilGreeted(timeout: Duration) async -> Bool {
    await withCheckedContinuation { (continuation: CheckedContinuation<Bool, Never>) in
      queue.post { [connection] in
        connection.value.whenGreeted(timeout: TimeAmount(timeout)) {
          continuation.resume(returning: connection.value.isOpen)
        }
      }
    }
  }

  /// Begins a call. If the server cannot be reached, the first `next` or `send` throws.
  ///
  /// - Parameters:
  ///   - path: `/package.Service/Method`.
  ///   - timeout: until the call's deadline, which is sent to the server and kept by both ends.
  public func open(
    _ path: String, metadata: Metadata = Metadata(), timeout: Duration? = nil
  ) async throws(RPCError) -> ClientStream {
    let pipe = CallPipe(limits: limits) { [queue, connection] pipe in
      queue.post { connection.value.performWork(of: pipe) }
    }
    let common = commonMetadata.withLock { $0 }
    let metadata = metadata.isEmpty ? common : Metadata(fields: metadata.fields + common.fields)
    let span = TraceSpan.calling(path, at: authority)
    let head = GRPCRequestHead(
      path: path, authority: authority, scheme: scheme, timeout: timeout,
      metadata: span?.propagated(in: metadata) ?? metadata)
    let deadline = timeout.map { NIODeadline.now() + TimeAmount($0) }
    queue.post { [connection] in connection.value.start(pipe, head, deadline) }
    return ClientStream(
      pipe: pipe, link: ConnectionLink(queue: queue) { [connection] in connection.value }, span: span)
  }

  /// Sends one message and receives one.
  ///
  /// - Throws: also INTERNAL when the response is not one message.
  public func unary(
    _ path: String, _ request: ByteBuffer, metadata: Metadata = Metadata(), timeout: Duration? = nil
  ) async throws(RPCError) -> ByteBuffer {
    let call = try await open(path, metadata: metadata, timeout: timeout)
    // When the call has already ended, `next` throws the more precise error.
    do throws(RPCError) { try await call.sendLast(request) } catch { _ = try await call.next() }
    guard let response = try await call.next() else {
      throw RPCError(.internal, "\(path): a response without a message")
    }
    guard try await call.next() == nil else {
      throw RPCError(.internal, "\(path): more than one message in the response")
    }
    return response
  }

  /// Closes the connection at once. The server takes open calls for lost, and not for cancelled.
  package func abort() { queue.post { [connection] in connection.value.closeNow("the client has gone") } }

  /// Lets open calls end and closes the connection.
  public func close() async {
    queue.post { [connection] in connection.value.shutDown() }
    try? await channel.closeFuture.get()
  }

  /// Like `close`, but does not wait for the server's close if the server is known to have read all that matters to it.
  package func leave() async {
    guard channel.isActive else { return }
    await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
      queue.post { [connection] in connection.value.shutDown { continuation.resume() } }
    }
  }
}

/// The client's end of a call. Releasing it before the call has ended cancels the call.
public final class ClientStream: Sendable {
  private let pipe: CallPipe
  public let link: ConnectionLink
  private let span: TraceSpan?

  init(pipe: CallPipe, link: ConnectionLink, span: TraceSpan?) {
    self.pipe = pipe
    self.link = link
    self.span = span
  }

  deinit { cancel() }

  /// The server's next message; `nil` once the call has ended with OK. Its flow-control credit returns
  /// when it is taken here. One task reads at a time.
  /// - Throws: how the call ended, if not with OK.
  public func next() async throws(RPCError) -> ByteBuffer? {
    try await next(splitting: false)?.joined()
  }

  /// - Parameter splitting: whether large messages that arrive from now on are split, which saves their decoder a copy.
  package func next(splitting: Bool) async throws(RPCError) -> SplitMessage? {
    do {
      let message = try await pipe.next(splitting: splitting)
      if message == nil { span?.end(.ok, isError: false) }
      return message
    } catch {
      span?.end(after: error)
      throw error
    }
  }

  /// Queues a message, and waits while over `RPCLimits.sendQueueBytes` are unsent.
  /// - Throws: how the call ended. (The server may end it while messages from it are still to be taken.)
  public func send(_ message: ByteBuffer) async throws(RPCError) {
    try await send(message, isLast: false)
  }

  /// Queues the only or the last message, and ends this side of the call behind it.
  /// - Throws: as `send` does.
  public func sendLast(_ message: ByteBuffer) async throws(RPCError) {
    try await send(message, isLast: true)
  }

  private func send(_ message: ByteBuffer, isLast: Bool) async throws(RPCError) {
    do {
      try await pipe.send(message, isLast: isLast)
    } catch {
      // The caller may leave without reading, which would count as a cancellation.
      if error.isRedirect { span?.end(after: error) }
      throw error
    }
  }

  /// Queues a message if there is room, without waiting.
  /// - Returns: `false` where `send` would wait or throw.
  public func offer(_ message: ByteBuffer) -> Bool { pipe.offer(message) }

  /// Tells the server that no message follows.
  public func halfClose() { pipe.end(.halfClose) }

  /// Ends the call at once, at both ends; `next` throws CANCELLED.
  public func cancel() {
    span?.end(.cancelled, isError: true)
    pipe.end(.cancel)
  }

  /// Rises while a message is still arriving, which can take minutes on a slow link. Heartbeats do not count.
  package var partialReads: UInt64 { pipe.partialReads.load(ordering: .relaxed) }

  /// Empty until the head of the response has come.
  public var initialMetadata: Metadata { pipe.head }

  /// Metadata that came with the status; empty until then.
  public var trailers: Metadata { pipe.trailers }
}
