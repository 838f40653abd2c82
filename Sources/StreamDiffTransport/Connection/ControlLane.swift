import CLinux
import Glibc
package import NIOCore
import NIOPosix

/// Keeps the connections that carry heartbeats and votes on an event loop of their own. On a loop that they shared with
/// thousands of clients, a heartbeat would wait for all of their calls.
///
/// A channel cannot change its loop, and a TLS session cannot change its channel. So the member that connects puts a mark
/// into its first bytes, and the server moves the socket before it answers. Servers that do not know the mark ignore it.
package enum ControlLane {
  package static let loop: any EventLoop = {
    let loop = group.next()
    loop.execute { streamdiff_run_soon() }
    return loop
  }()
  private static let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)

  /// The mark with TLS: an ALPN protocol that the client offers beside h2, and that no server selects.
  static let applicationProtocol = "streamdiff/control"
  /// The mark without TLS: the payload of a PING that follows the client's first SETTINGS. It reads "sd/contr".
  static let ping: UInt64 = 0x7364_2f63_6f6e_7472

  /// Whether the first bytes of a connection have the mark.
  static func isMarked(_ first: ByteBuffer) -> Bool {
    let bytes = first.readableBytesView
    guard bytes.first != TLSAcceptor.handshakeRecord else {
      return bytes.indices.contains { bytes[$0...].starts(with: applicationProtocol.utf8) }
    }
    // A frame: length u24 | type u8 | flags u8 | stream u32 | payload (RFC 9113 §4.1).
    let settings = first.readerIndex + PrefaceCheck.preface.count
    guard bytes.starts(with: PrefaceCheck.preface), let head: UInt32 = first.getInteger(at: settings) else {
      return false
    }
    let next = settings + 9 + Int(head >> 8)
    return first.getInteger(at: next) == UInt32(8 << 8 | 6) && first.getInteger(at: next + 9) == ping
  }
}

/// The first handler of an accepted connection. It moves a marked one to `ControlLane.loop`.
final class ControlLaneAcceptor: ChannelInboundHandler, RemovableChannelHandler {
  typealias InboundIn = ByteBuffer

  private let shared: ServerShared

  init(_ shared: ServerShared) { self.shared = shared }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    let first = unwrapInboundIn(data)
    if ControlLane.isMarked(first), move(context.channel, after: first) { return context.close(promise: nil) }
    context.fireChannelRead(data)
    context.pipeline.syncOperations.removeHandler(context: context, promise: nil)
  }

  /// - Returns: `false` if the connection has to stay where it is.
  private func move(_ channel: any Channel, after first: ByteBuffer) -> Bool {
    guard shared.reserveControlSlot() else { return false }
    let copy = try? channel.pipeline.syncOperations.withUnsafeTransportIfAvailable(of: CInt.self) {
      fcntl($0, F_DUPFD_CLOEXEC, STDERR_FILENO + 1)
    }
    guard let copy, copy >= 0 else {
      shared.releaseControlSlot()
      return false
    }
    ClientBootstrap(group: ControlLane.loop)
      .channelOption(.writeBufferWaterMark, value: .forConnections)
      .channelOption(.recvAllocator, value: AdaptiveRecvByteBufferAllocator.forConnections)
      .channelInitializer { [shared] channel in
        channel.eventLoop.makeCompletedFuture {
          try channel.pipeline.syncOperations.addHandler(FirstBytes(first))
          try shared.addHandlers(to: channel, isControl: true)
        }
      }
      .withConnectedSocket(copy)
      .flatMap(\.closeFuture)
      .whenComplete { [shared] _ in shared.releaseControlSlot() }
    return true
  }
}

/// Delivers the bytes that were read before a socket was moved.
private final class FirstBytes: ChannelInboundHandler {
  typealias InboundIn = ByteBuffer
  typealias InboundOut = ByteBuffer

  private let bytes: ByteBuffer

  init(_ bytes: ByteBuffer) { self.bytes = bytes }

  func channelActive(context: ChannelHandlerContext) {
    context.fireChannelActive()
    context.fireChannelRead(wrapInboundOut(bytes))
    context.fireChannelReadComplete()
  }
}
