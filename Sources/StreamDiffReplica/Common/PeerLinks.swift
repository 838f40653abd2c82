public import StreamDiffCore

/// Carries what a replica says to the others of its group. Messages may be lost, repeated, and overtake each other.
public protocol PeerLinks: Sendable {
  /// Sends messages as far as connections have room, and drops the others. Does not block.
  func send(_ messages: [Envelope])

  /// Called before the replica waits for its disk, and with `nil` when it goes on. Meanwhile the links speak for it, so that a
  /// slow disk costs no leadership.
  func speak(for replica: HeartbeatRepeater?)

  /// Tells a member what this replica has found.
  func tell(_ report: RootReport, to member: NodeID)

  /// The group has other members from now on: connects with them, and leaves who is none any more. Does not block.
  func follow(_ group: GroupMembers)

  /// Addresses that replace the stored ones, if the group has moved.
  var addressOverride: AddressOverride? { get }

  /// The measured latency to a member; zero if it is unknown.
  func roundTrip(to member: NodeID) -> Duration

  /// Members without a connection.
  var missing: [NodeID] { get }

  /// The newest kind of log entry that one member is known to read.
  func newestKind(of member: NodeID) -> UInt8

  /// Whether another group has superseded this one.
  var isFenced: Bool { get }
}

extension PeerLinks {
  public func roundTrip(to member: NodeID) -> Duration { .zero }

  public func newestKind(of member: NodeID) -> UInt8 { Command.newestKind }

  public var addressOverride: AddressOverride? { nil }

  public var isFenced: Bool { false }

  /// A stored member list with the addresses to use for connections and redirects.
  package func readdressed(_ stored: GroupMembers) -> GroupMembers {
    addressOverride?.applied(to: stored) ?? stored
  }
}
