import DequeModule

/// The messages that one side of a session has yet to send, and the order in which they leave.
///
/// Nothing leaves before the hello. A hint, an acknowledgement or a report replaces one of its kind that still waits, and
/// these three leave first, in that order: a sender that learns of the end then has all requested settings. All other
/// messages leave in the order in which they were added.
package struct OutgoingMessages: Sendable {
  private var hello: SyncMessage?
  private var hint: SyncMessage?
  private var acknowledgement: SyncMessage?
  private var report: SyncMessage?
  private var queue: Deque<SyncMessage> = []
  private var hasHello = false

  package init() {}

  /// The number of messages that cannot be replaced. The caller limits it.
  package var queued: Int { queue.count }

  /// Whether `take` would return a message.
  package var isReady: Bool {
    hasHello && (hello != nil || hint != nil || acknowledgement != nil || report != nil || !queue.isEmpty)
  }

  package mutating func add(_ message: SyncMessage) {
    switch message {
    case .hello:
      precondition(!hasHello, "a session has added a second hello")
      (hello, hasHello) = (message, true)
    case .hint: hint = message
    case .ack: acknowledgement = message
    case .report: report = message
    default: queue.append(message)
    }
  }

  /// Removes the message that must leave next.
  package mutating func take() -> SyncMessage? {
    guard hasHello else { return nil }
    return hello.take() ?? hint.take() ?? acknowledgement.take() ?? report.take() ?? queue.popFirst()
  }
}
