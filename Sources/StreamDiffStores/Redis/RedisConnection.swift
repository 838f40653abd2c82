import DequeModule
import NIOCore
import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport
import Synchronization

/// An authenticated, pipelined connection to one Redis server.
final class RedisConnection: StoreConnection {
  /// Receives the payload of each published message and, at the end, why the connection closed.
  typealias Subscriber = @Sendable (Result<RedisReply, StoreError>) -> Void

  struct Server {
    var product = ""
    var isCluster = false
    /// Changes with each start of the server. Only a named connection asks for it.
    var runID = ""
  }

  let endpoint: ServerAddress
  /// Whether the epoch was checked after the connection got its name.
  let mayWrite = Atomic(false)
  private let dialer: StoreDialer
  private let channel: any Channel
  private let handler: NIOLoopBound<RedisHandler>
  private let greeting = Mutex(Server())

  private init(
    _ channel: any Channel, _ endpoint: ServerAddress, _ dialer: StoreDialer, _ subscriber: Subscriber?
  ) throws {
    let handler = RedisHandler(endpoint: endpoint, subscriber: subscriber)
    try channel.pipeline.syncOperations.addHandler(handler)
    self.handler = NIOLoopBound(handler, eventLoop: channel.eventLoop)
    self.channel = channel
    self.endpoint = endpoint
    self.dialer = dialer
  }

  deinit { close() }

  static func open(
    _ endpoint: ServerAddress, dialer: StoreDialer, name: String?, subscriber: Subscriber? = nil
  ) async throws -> RedisConnection {
    try await dialer.dial(endpoint) { tls in
      let connection = try await ForeignSocket.connect(
        host: endpoint.host, port: endpoint.port, tls: tls, timeout: dialer.connectTimeout
      ) { try RedisConnection($0, endpoint, dialer, subscriber) }
      try await connection.greet(as: name)
      return connection
    }
  }

  var isUsable: Bool { channel.isActive }
  var server: Server { greeting.withLock { $0 } }

  func close() { channel.close(promise: nil) }

  /// - Returns: one reply for each command, error replies included.
  func send(_ commands: [RedisCommand], isWrite: Bool = false, timeout: Duration? = nil) async throws
    -> [RedisReply]
  {
    guard !commands.isEmpty else { return [] }
    var buffer = ByteBuffer()
    for command in commands { command.encode(into: &buffer) }
    let result = PendingResult<[RedisReply]>()
    let timeout = timeout ?? dialer.timeout
    channel.eventLoop.execute { [buffer, handler, channel] in
      handler.value.send(buffer, replies: commands.count, on: channel, timeout: timeout, result: result)
    }
    defer { withExtendedLifetime(self) {} }
    do { return try await result.value() } catch  where isWrite {
      throw StoreError(.unknownOutcome, "\(error)")
    }
  }

  /// - Throws: also for an error reply.
  @discardableResult
  func call(_ command: RedisCommand) async throws -> RedisReply {
    let reply = try await send([command])[0]
    if let failure = failure(reply, of: command) { throw failure }
    return reply
  }

  /// Classifies an error reply.
  func failure(_ reply: RedisReply, of command: RedisCommand) -> StoreError? {
    guard case .error(let text) = reply else { return nil }
    let detail = "\(endpoint) refused \(command.name): \(printable(text.utf8.prefix(200)))"
    switch reply.errorCode {
    case "NOAUTH": return dialer.denial("it requires a password")
    case "NOPERM", "DENIED": return dialer.denial(printable(text.utf8.prefix(200)))
    case "ERR" where text.hasPrefix("ERR The user executing the script") || text.hasPrefix("ERR ACL failure"):
      return StoreError(
        .unsuitable, "\(detail); the manual lists the needed rights under \"Rights in the store\"")
    case "OOM": return StoreError(.full, detail)
    case "LOADING", "BUSY", "CLUSTERDOWN", "MASTERDOWN", "TRYAGAIN", "MOVED", "ASK", "NOREPLICAS", "MISCONF":
      return StoreError(.unavailable, detail)
    default: return StoreError(text.contains("max number of clients") ? .unavailable : .unsuitable, detail)
    }
  }

  private func greet(as name: String?) async throws {
    let hello = RedisCommand("HELLO", "2")
    let login = dialer.login.password.map { [RedisCommand("AUTH", dialer.login.user ?? "default", $0)] } ?? []
    let replies = try await send(login + [hello], timeout: dialer.connectTimeout)
    let reply = replies[login.count]
    if case .error(let text) = reply, text.contains("unknown command") {
      throw StoreError(.unsuitable, "\(endpoint) lacks HELLO; Redis 6.2 or later, or Valkey, is required")
    }
    // The text of a reply to AUTH is not shown, because it can quote the password.
    if !login.isEmpty, replies[0].errorCode != nil { throw dialer.denial("authentication failed") }
    if let failure = failure(reply, of: hello) { throw failure }
    let fields = Dictionary(reply.pairs.map { ($0.name.text, $0.value.text) }) { first, _ in first }
    let mode = fields["mode"]
    try dialer.check(mode: mode, of: endpoint)
    let product = [fields["server"], fields["version"]].compactMap { $0 }.joined(separator: " ")
    var server = Server(product: printable(product.utf8), isCluster: mode == "cluster")
    // Earlier versions report only the remaining time, from which no two reads compute the same deadline.
    if dialer.needsDeadlines, let major = fields["version"].flatMap({ Int($0.prefix { $0 != "." }) }),
      major < 7
    {
      throw StoreError(
        .unsuitable, "--ttl needs Redis 7 or later, or Valkey, but \(endpoint) runs \(server.product)")
    }
    if !dialer.dialsSentinels { try await select(dialer.address.database, isCluster: server.isCluster) }
    if let name {
      try await call(RedisCommand("CLIENT", "SETNAME", name))
      guard let runID = try await call(RedisCommand("INFO", "server")).info("run_id") else {
        throw StoreError(.unsuitable, "\(endpoint) reports no run_id, so a restart could not be detected")
      }
      server.runID = runID
    }
    greeting.withLock { $0 = server }
  }

  private func select(_ database: Int, isCluster: Bool) async throws {
    guard database != 0 else { return }
    guard !isCluster else {
      throw StoreError(
        .unsuitable,
        "\(endpoint) is in a cluster, which has only database 0; remove /\(database) from the address")
    }
    let command = RedisCommand("SELECT", String(database))
    let reply = try await send([command])[0]
    if case .error(let text) = reply, text.contains("out of range") {
      throw StoreError(
        .unsuitable, "\(endpoint) has no database \(database); `CONFIG GET databases` shows how many it has")
    }
    if let failure = failure(reply, of: command) { throw failure }
  }
}

/// Matches replies to requests in order. A timeout closes the connection.
private final class RedisHandler: ChannelInboundHandler {
  typealias InboundIn = ByteBuffer

  private struct Request {
    let replies: Int
    let timer: Scheduled<Void>
    let result: PendingResult<[RedisReply]>
  }

  private let endpoint: ServerAddress
  private let subscriber: RedisConnection.Subscriber?
  private var parser = RedisParser()
  private var requests: Deque<Request> = []
  private var received: [RedisReply] = []
  private var failure: StoreError?
  /// Connecting to a name tries several sockets. The subscriber hears only of the one that is used.
  private var isUsed = false

  init(endpoint: ServerAddress, subscriber: RedisConnection.Subscriber?) {
    self.endpoint = endpoint
    self.subscriber = subscriber
  }

  func send(
    _ bytes: ByteBuffer, replies: Int, on channel: any Channel, timeout: Duration,
    result: PendingResult<[RedisReply]>
  ) {
    if let failure { return result.finish(.failure(failure)) }
    isUsed = true
    let timer = channel.eventLoop.assumeIsolated().scheduleTask(in: TimeAmount(timeout)) {
      self.fail("no response within \(TimeSpan(timeout))", channel)
    }
    requests.append(Request(replies: replies, timer: timer, result: result))
    channel.writeAndFlush(bytes, promise: nil)
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    guard failure == nil else { return }
    do {
      for reply in try parser.parse(unwrapInboundIn(data)) { receive(reply, context.channel) }
    } catch {
      fail(error.detail, context.channel)
    }
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) { fail("\(error)", context.channel) }
  func channelInactive(context: ChannelHandlerContext) { fail("the connection closed", context.channel) }

  private func receive(_ reply: RedisReply, _ channel: any Channel) {
    if let subscriber, reply.elements.count == 3, reply.elements[0].text == "message" {
      return subscriber(.success(reply.elements[2]))
    }
    guard let request = requests.first else {
      guard case .error(let text) = reply else { return fail("it sent a reply without a request", channel) }
      return fail(printable(text.utf8.prefix(200)), channel)
    }
    received.append(reply)
    guard received.count == request.replies else { return }
    requests.removeFirst()
    request.timer.cancel()
    request.result.finish(.success(exchange(&received, with: [])))
  }

  private func fail(_ reason: String, _ channel: any Channel) {
    guard failure == nil else { return }
    let error = StoreError(.unavailable, "redis at \(endpoint): \(reason)")
    failure = error
    channel.close(promise: nil)
    if isUsed { subscriber?(.failure(error)) }
    while let request = requests.popFirst() {
      request.timer.cancel()
      request.result.finish(.failure(error))
    }
  }
}
