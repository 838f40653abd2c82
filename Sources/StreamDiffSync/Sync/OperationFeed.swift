import StreamDiffCore

/// The operations of a session whose sender does not know its root yet. It fills an empty receiver, over one connection.
struct OperationFeed: Sendable {
  /// Called before each hello. An error ends the session.
  let willConnect: @Sendable () throws -> Void
  /// Waits for the next operations, in key order; `nil` seals the session. It is first called when the receiver has
  /// turned out to be empty.
  let next: @Sendable () async throws -> [PlannedOperation]?
}
