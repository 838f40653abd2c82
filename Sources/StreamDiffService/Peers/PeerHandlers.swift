public import StreamDiffCore

/// What a `PeerNetwork` asks and tells its replica. All are called on event loops, several at once, and must not block.
public struct PeerHandlers: Sendable {
  /// What this replica says of itself at the beginning of a connection.
  public var ownHello: @Sendable () -> PeerHello
  /// Judges another replica before anything else of it is delivered.
  /// - Returns: whether it is a member. Only requests of others are delivered: nobody counts their answers.
  public var admit: @Sendable (PeerHello) throws(PeerRefusal) -> Bool
  /// Tells that another replica does not take this one for a member.
  public var refused: @Sendable (PeerRefusal, _ by: NodeID) -> Void
  public var deliver: @Sendable (Message, _ from: NodeID) -> Void
  /// Returns when the replica has room for the entries of one more append, or the task is cancelled. The next one waits on the
  /// connection, and then at the sender.
  public var waitForRoom: @Sendable () async -> Void
  /// What this replica has promised. All others are told once a second.
  public var ownPromise: @Sendable () -> Promise
  public var promised: @Sendable (Promise, _ by: NodeID) -> Void
  public var found: @Sendable (RootReport, _ by: NodeID) -> Void
  /// Tells that a connection has taken bytes of entries.
  public var delivered: @Sendable (_ to: NodeID) -> Void
  /// Tells that the group has other members from now on.
  public var changed: @Sendable (GroupMembers) -> Void
  /// The newest kind of log entry that one member can read.
  var memberKind: @Sendable (NodeID) -> UInt8 = { _ in Command.newestKind }
  /// Whether this replica follows the member, or knows no leader.
  var mayLead: @Sendable (NodeID) -> Bool = { _ in false }
  /// Reports what was found at a member whose control connection has ended.
  var reconnected: @Sendable (NodeID, Reconnection) -> Void = { _, _ in }
  /// Takes a member's time of day.
  var heardClock: @Sendable (KeyDeadline, _ of: NodeID) -> Void = { _, _ in }
  /// The traces to send with these entries.
  var traces: @Sendable ([LogEntry]) -> [EntryTrace] = { _ in [] }
  var patches = MemberPatches()
  /// The work that writes the pieces of an append to a pack before it is delivered; `nil` if there is none.
  var placing: @Sendable (Append) -> (@Sendable () async -> Append)? = { _ in nil }
  /// The current entries of a keyspace, from which patches are rebuilt; `nil` if there are none. It may block.
  var storedEntries: @Sendable (KeyspaceName) throws -> StoredEntries? = { _ in nil }
  /// Whether another group has superseded this one. The replica then connects with no member.
  var isFenced: @Sendable () -> Bool = { false }
  /// Reports a caller's hello before this replica answers with its own.
  var willAnswer: @Sendable (PeerHello) -> Void = { _ in }
  /// Reports that this replica has refused another one for its release, at each of its attempts to connect.
  var refusedRelease: @Sendable (PeerRefusal) -> Void = { _ in }
  /// Reports a refusal by a clone, or by a replica of another group or of a refused release. It must not stop this replica.
  var refusedByStranger: @Sendable (PeerRefusal, _ by: NodeID) -> Void = { _, _ in }

  public init(
    ownHello: @escaping @Sendable () -> PeerHello,
    admit: @escaping @Sendable (PeerHello) throws(PeerRefusal) -> Bool,
    refused: @escaping @Sendable (PeerRefusal, _ by: NodeID) -> Void,
    deliver: @escaping @Sendable (Message, _ from: NodeID) -> Void,
    waitForRoom: @escaping @Sendable () async -> Void = {},
    ownPromise: @escaping @Sendable () -> Promise,
    promised: @escaping @Sendable (Promise, _ by: NodeID) -> Void,
    found: @escaping @Sendable (RootReport, _ by: NodeID) -> Void = { _, _ in },
    delivered: @escaping @Sendable (_ to: NodeID) -> Void = { _ in },
    changed: @escaping @Sendable (GroupMembers) -> Void = { _ in }
  ) {
    (self.ownHello, self.admit, self.refused) = (ownHello, admit, refused)
    (self.deliver, self.waitForRoom) = (deliver, waitForRoom)
    (self.ownPromise, self.promised, self.delivered) = (ownPromise, promised, delivered)
    (self.found, self.changed) = (found, changed)
  }
}
