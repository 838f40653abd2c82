import NIOCore

/// Stops accepting while `limit` sockets are open.
///
/// Admission runs later, on each connection's own event loop. Without this handler, a burst of connections to a busy
/// loop could use up the process's descriptors before any of them is refused.
final class AcceptLimiter: ChannelDuplexHandler {
  typealias InboundIn = any Channel
  typealias OutboundIn = Never

  private let limit: Int
  private var open = 0
  private var isPaused = false

  init(limit: Int) { self.limit = limit }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    open += 1
    unwrapInboundIn(data).closeFuture.hop(to: context.eventLoop).assumeIsolated().whenComplete { _ in
      self.open -= 1
      if self.isPaused { self.read(context: context) }
    }
    context.fireChannelRead(data)
  }

  func read(context: ChannelHandlerContext) {
    isPaused = open >= limit
    if !isPaused { context.read() }
  }
}
