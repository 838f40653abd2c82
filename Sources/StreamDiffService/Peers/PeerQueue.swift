import DequeModule
import NIOCore
import StreamDiffCore
import StreamDiffWire
import Synchronization

/// Messages for one connection. They wait here when it is slow; what has no room is dropped, since replicas repeat what
/// matters.
final class PeerQueue: Sendable {
  /// A message on its way out. An append's entries stand beside it.
  struct Element: Sendable {
    var message: PeerMessage
    var entries: EncodedEntries?

    var bytes: Int { entries?.payloadBytes ?? 0 }

    func encode() -> ByteBuffer {
      guard let entries, case .raft(.append(let head)) = message else { return message.encode() }
      return entries.message(with: head)
    }
  }

  /// Messages for one connection: with heartbeats ten times a second, it has not taken any for seconds.
  static let maximumCount = 1024
  /// Payload of entries for one connection: more than a leader has under way to one member.
  static let maximumBytes = Limits.appendBytesInFlight.upperBound + 2 * Limits.commandBytes

  private struct State {
    var elements: Deque<Element> = []
    var bytes = 0
    /// Whether the connection's task has nothing to send.
    var isIdle = false
  }

  private let state = AsyncCondition(State())
  private let offer: @Sendable (Element) -> Bool

  /// - Parameter offer: sends a message at once, or returns `false`: most messages need no task.
  init(offer: @escaping @Sendable (Element) -> Bool) { self.offer = offer }

  /// - Returns: whether there was room.
  @discardableResult
  func add(_ element: Element) -> Bool {
    if state.withLock({ $0.isIdle && $0.elements.isEmpty && offer(element) }) { return true }
    return state.update { state in
      if let heartbeat = element.message.heartbeat,
        let position = state.elements.lastIndex(where: { $0.message.heartbeat != nil })
      {
        let waiting = state.elements[position].message.heartbeat
        if heartbeat.replaces(waiting) { state.elements[position] = element }
        return true
      }
      let bytes = element.bytes
      guard state.elements.count < Self.maximumCount,
        state.bytes == 0 || state.bytes + bytes <= Self.maximumBytes
      else { return false }
      state.elements.append(element)
      state.bytes += bytes
      return true
    }
  }

  /// Waits while the queue is empty.
  func take() async throws(CancellationError) -> Element {
    try await state.waitUnlessCancelled { state in
      state.isIdle = state.elements.isEmpty
      guard let element = state.elements.popFirst() else { return nil }
      state.bytes -= element.bytes
      return element
    }
  }
}

extension PeerMessage {
  fileprivate var heartbeat: Heartbeat? {
    if case .raft(.heartbeat(let heartbeat)) = self { heartbeat } else { nil }
  }
}

extension Heartbeat {
  /// Whether a waiting heartbeat says nothing that this one does not. A repeated one has round 0, and confirms no read.
  fileprivate func replaces(_ waiting: Heartbeat?) -> Bool {
    guard let waiting else { return true }
    return term != waiting.term || round >= waiting.round
  }
}

/// The entries of an append, encoded once for all who receive them: by the connection that sends them first.
final class EncodedEntries: Sendable {
  /// A connection that sends patches needs them as they are.
  let entries: [LogEntry]
  private let first: EntryID
  let last: EntryID
  private let count: Int
  let payloadBytes: Int
  private let encoded = Mutex<(head: Append, message: ByteBuffer)?>(nil)

  /// - Parameter entries: at least one.
  init(_ entries: [LogEntry]) {
    (first, last, count) = (entries[0].id, entries[entries.count - 1].id, entries.count)
    payloadBytes = entries.reduce(0) { $0 + $1.encoded.count }
    self.entries = entries
  }

  /// Whether these are `entries`: logs that share an entry's ID share all before it.
  func represents(_ entries: [LogEntry]) -> Bool {
    entries.count == count && entries.first?.id == first && entries.last?.id == last
  }

  /// - Parameter head: the append without its entries. Members that keep up get the same head, and share one buffer.
  func message(with head: Append) -> ByteBuffer {
    encoded.withLock { encoded in
      if let encoded, encoded.head == head { return encoded.message }
      var append = head
      append.entries = entries
      let message = PeerMessage.raft(.append(append)).encode()
      encoded = (head, message)
      return message
    }
  }
}
