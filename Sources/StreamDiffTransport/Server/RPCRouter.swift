public import NIOCore
public import StreamDiffWire

/// Serves a method.
public enum RPCHandler: Sendable {
  /// One message in, one out. Runs on the connection's event loop and must not block: it responds at once, or keeps the
  /// call and responds later from any thread.
  case unary(@Sendable (UnaryCall) -> Void)
  /// A unary handler whose response may be large. A connection has `RPCLimits.largeUnaryCalls` of these open at a time.
  case largeUnary(@Sendable (UnaryCall) -> Void)
  /// Messages both ways, in a task of its own on the common pool. Returning ends the call with OK, a thrown
  /// `GRPCStatus` or `RPCError` with that status, any other error with UNKNOWN.
  case stream(@Sendable (ServerStream) async throws -> Void)
  /// A stream handler in a task on the connection's event loop: messages change no thread, which halves what a stream
  /// costs. It must never block, nor compute for more than a millisecond at a time.
  case eventLoopStream(@Sendable (ServerStream) async throws -> Void)
}

/// Methods by path, `/package.Service/Method`.
public struct RPCRouter: Sendable {
  private var methods: [String: RPCHandler]
  /// Methods whose callers find a place when other clients have taken all connections.
  private(set) var reserved: Set<String> = []
  /// The status of calls whose methods are not registered; UNIMPLEMENTED if this is `nil`.
  public var otherwise: (@Sendable () -> GRPCStatus)?
  /// Called once for each connection that sends bulk data to another machine, on its event loop.
  package var onBulk: (@Sendable (ConnectionLink, _ peer: String) -> Void)?
  package var addresses: AddressSource?

  public init(_ methods: [String: RPCHandler] = [:]) {
    for path in methods.keys { Self.check(path) }
    self.methods = methods
  }

  public mutating func register(_ path: String, _ handler: RPCHandler) {
    Self.check(path)
    precondition(methods.updateValue(handler, forKey: path) == nil, "\(path) is registered twice")
  }

  /// Registers a method whose callers no other client can keep out.
  public mutating func reserve(_ path: String, _ handler: RPCHandler) {
    register(path, handler)
    reserved.insert(path)
  }

  public mutating func merge(_ other: RPCRouter) {
    for (path, handler) in other.methods { register(path, handler) }
    reserved.formUnion(other.reserved)
  }

  /// The path of each method, sorted.
  public var paths: [String] { methods.keys.sorted() }

  /// The full names of the services, sorted.
  public var services: [String] {
    Set(methods.keys.compactMap { $0.split(separator: "/").first.map(String.init) }).sorted()
  }

  subscript(path: String) -> RPCHandler? { methods[path] }

  private static func check(_ path: String) {
    precondition(
      path.hasPrefix("/") && path.split(separator: "/").count == 2,
      "\(path) is not /package.Service/Method")
  }
}

/// A call with one message each way. It takes one response: a further one, or one that comes after a cancellation or
/// the deadline, has no effect.
///
/// It is a class because closures capture it, and a struct would retain every one of its parts.
public final class UnaryCall: Sendable {
  public let request: ByteBuffer
  public let metadata: Metadata
  public let deadline: NIODeadline?
  /// The connection's loop, on which the handler is called.
  public var eventLoop: any EventLoop { queue.loop }

  let stream: StreamID
  let connection: NIOLoopBound<ServerConnection>
  let queue: EventLoopQueue
  /// The client's address.
  public let peer: String
  package let caller: Caller
  /// Takes the call's failure in place of the client.
  private let onFailure: (@Sendable (RPCError) -> Void)?

  package var link: ConnectionLink { ConnectionLink(queue: queue) { [connection] in connection.value } }

  /// Wraps `call` so that `fail` runs `onFailure`, which must then respond to `call` or fail it.
  package init(_ call: UnaryCall, onFailure: @escaping @Sendable (RPCError) -> Void) {
    (request, metadata, deadline, stream) = (call.request, call.metadata, call.deadline, call.stream)
    (caller, connection, queue, peer) = (call.caller, call.connection, call.queue, call.peer)
    self.onFailure = onFailure
  }

  init(request: ByteBuffer, of call: ServerCall, on connection: ServerConnection) {
    self.request = request
    metadata = call.head.metadata
    deadline = call.deadline
    stream = call.stream
    caller = call.admission.caller
    self.connection = connection.bound
    queue = connection.queue
    peer = connection.peer
    onFailure = nil
  }

  /// Ends the call with OK. May be called on any thread; responses from other threads share one wake-up of the loop and
  /// one write to the socket.
  public func respond(_ message: ByteBuffer, trailers: Metadata = Metadata()) {
    if isInBatch { return connection.value.respond(message, trailers, on: stream) }
    queue.post { [self] in connection.value.respond(message, trailers, on: stream) }
  }

  /// Ends the call with an error. May be called on any thread.
  public func fail(_ status: GRPCStatus, trailers: Metadata = Metadata()) {
    if let onFailure { return onFailure(.status(status, trailers: trailers)) }
    if isInBatch { return connection.value.fail(status, trailers, on: stream) }
    queue.post { [self] in connection.value.fail(status, trailers, on: stream) }
  }

  private var isInBatch: Bool { eventLoop.inEventLoop && connection.value.isInBatch }
}
