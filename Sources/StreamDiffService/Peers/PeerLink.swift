import NIOCore
public import StreamDiffCore
import StreamDiffTransport
public import StreamDiffWire
import Synchronization

/// A connection to another replica that was admitted.
final class PeerLink: Sendable {
  /// There is one link for each.
  struct Key: Hashable, Sendable {
    var node: NodeID
    var lane: PeerLane
  }

  let hello: PeerHello
  let key: Key
  /// Whether the replica counts what the peer answers.
  let isMember: Bool
  let since: Duration
  let queue: PeerQueue
  let connection: ConnectionLink
  let probes = Mutex(PeerProbes())
  private let heard: Mutex<PeerSighting>
  private let isOver = AsyncCondition(false)

  init(
    _ hello: PeerHello, _ lane: PeerLane, _ queue: PeerQueue, on connection: ConnectionLink, isMember: Bool,
    now: Duration
  ) {
    (self.hello, key, self.isMember) = (hello, Key(node: hello.node, lane: lane), isMember)
    self.queue = queue
    self.connection = connection
    since = now
    heard = Mutex(PeerSighting(time: now, held: hello.held))
  }

  /// When the last message came.
  var lastHeard: Duration { heard.withLock { $0.time } }
  var sighting: PeerSighting { heard.withLock { $0 } }

  func heard(now: Duration) { heard.withLock { $0.time = now } }

  /// Notes what a message reveals about the peer's log.
  func note(_ message: PeerMessage?) {
    switch message {
    case .promise(let promise): heard.withLock { $0.note(promise) }
    case .raft(let message): heard.withLock { $0.note(message) }
    default: break
    }
  }

  /// Has the connection end, whatever its tasks wait for.
  func end() { isOver.update { $0 = true } }

  func untilEnded() async throws(CancellationError) { try await isOver.waitUnlessCancelled { $0 ? () : nil } }
}

/// One end of an `Exchange` call.
protocol PeerStream: Sendable {
  var link: ConnectionLink { get }
  func next() async throws(RPCError) -> ByteBuffer?
  func send(_ message: ByteBuffer) async throws(RPCError)
  /// - Returns: `false` where `send` would wait or throw.
  func offer(_ message: ByteBuffer) -> Bool
  /// Tells that no message follows, where that does not end the call.
  func halfClose()
}

extension ClientStream: PeerStream {}
extension ServerStream: PeerStream { func halfClose() {} }

/// The state of one of the two connections to a peer, for operators.
public struct PeerLinkStatus: Hashable, Sendable {
  public var node: NodeID
  public var lane: PeerLane
  /// When the connection was made, on the clock of the network's `now`; `nil` while there is none.
  public var connectedSince: Duration?
  /// Why the last connection ended, or why none can be made.
  public var failure: String?
}
