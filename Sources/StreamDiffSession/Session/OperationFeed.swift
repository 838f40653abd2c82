import StreamDiffCore

/// The operations of a session whose sender does not know its root yet. It fills an empty receiver, over one connection.
package struct OperationFeed: Sendable {
  /// Called before each hello. An error ends the session.
  package let willConnect: @Sendable () throws -> Void
  /// Waits for the next operations, with paths in key order and pieces in file order; `nil` seals the session. It is first
  /// called when the receiver has turned out to be empty. It may wait until the values of earlier pieces have been read,
  /// so the session must not hold those back.
  package let next: @Sendable () async throws -> [PlannedOperation]?

  package init(
    willConnect: @escaping @Sendable () throws -> Void,
    next: @escaping @Sendable () async throws -> [PlannedOperation]?
  ) {
    self.willConnect = willConnect
    self.next = next
  }
}
