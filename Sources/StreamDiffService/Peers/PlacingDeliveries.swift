import DequeModule
import StreamDiffCore
import Synchronization

/// Delivers the Raft messages of one connection in order, while the pieces of several appends are being written to packs.
struct PlacingDeliveries: ~Copyable {
  /// Messages that may wait for their own pieces or for an earlier message.
  private static let maximumWaiting: Int = 4

  private let handlers: PeerHandlers
  private let sender: NodeID
  private var waiting: Deque<Task<Void, Never>> = []
  private var queued: UInt64 = 0
  private let finished: Count = Count()

  init(from sender: NodeID, to handlers: PeerHandlers) {
    self.handlers = handlers
    self.sender = sender
  }

  /// The messages of a connection that has ended are dropped. The leader repeats them.
  deinit { for delivery in waiting { delivery.cancel() } }

  mutating func deliver(_ message: Message) async {
    let placing: (@Sendable () async -> Append)? =
      if case .append(let append) = message { handlers.placing(append) } else { nil }
    guard placing != nil || finished.value < queued else { return handlers.deliver(message, sender) }
    queued += 1
    waiting.append(
      Task { [handlers, sender, finished, previous = waiting.last] in
        let placed: Append? = await placing?()
        await previous?.value
        if !Task.isCancelled { handlers.deliver(placed.map(Message.append) ?? message, sender) }
        finished.add(1)
      })
    if waiting.count > Self.maximumWaiting { await waiting.removeFirst().value }
  }
}
