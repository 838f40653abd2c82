import StreamDiffStorage

/// Why a replica did not carry out a request.
public struct ReplicaError: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Code: Hashable, Sendable {
    /// The queue of proposals is full: nothing happened, try again later.
    case overloaded
    /// The replica is going down or is no leader: nothing happened, try elsewhere.
    case unavailable
    /// Another replica leads: nothing happened, ask that one.
    case notLeader
    /// The replica accepted the command and failed before it was applied: it may still take effect.
    case uncertain
    /// The disk has too little free space: nothing happened, and reads go on.
    case readOnly
    /// Writes have ended for this process, since the state cannot follow the log: nothing happened, and reads go on.
    case halted
    /// The requested data is damaged; other data may be read.
    case damaged
    /// The command is larger than the log accepts.
    case tooLarge
  }

  public let code: Code
  public let detail: String
  /// Whether damaged data caused the replica to stop or to become read-only, so that a restart would not help.
  public var isDamage = false
  /// The leader's address, HOST:PORT, beside `.notLeader`.
  public var leader: String?
  /// The id of the group that `leader` leads.
  package var group: String?

  public init(_ code: Code, _ detail: String) { (self.code, self.detail) = (code, detail) }

  /// The error of a read that failed.
  init(reading error: StorageError) {
    self.init(error.code == .damaged ? .damaged : .unavailable, "\(error)")
  }

  public var description: String { detail }
}
