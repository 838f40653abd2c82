/// How far a replica has promised to keep the log: all entries up to `through`, as the leader of `term` sent them. A later
/// promise is greater.
public struct Promise: Hashable, Comparable, Sendable {
  public var term: Term
  public var through: LogIndex

  public init(term: Term, through: LogIndex) { (self.term, self.through) = (term, through) }

  public static let none = Promise(term: .zero, through: .zero)

  public static func < (left: Self, right: Self) -> Bool {
    (left.term, left.through) < (right.term, right.through)
  }
}

/// What a replica has heard another one promise. It tells that to third ones, so that nobody's restart makes all forget it.
public struct HeardPromise: Hashable, Sendable {
  public var directory: DirectoryID
  /// The process that said it (`PeerHello.process`).
  public var process: UInt64
  public var promise: Promise

  public init(directory: DirectoryID, process: UInt64, promise: Promise) {
    (self.directory, self.process, self.promise) = (directory, process, promise)
  }
}

/// What two replicas tell each other first on every connection.
public struct PeerHello: Hashable, Sendable {
  public var node: NodeID
  public var directory: DirectoryID
  /// A random number of the process: two processes of one directory are told apart.
  public var process: UInt64
  /// The group and its members, as far as they are committed; `nil` while the directory is new.
  public var group: GroupMembers?
  /// What `--peers` names, this replica included, in ascending order; empty for one that joins a group.
  public var peers: [PeerAddress]
  /// The term and the end of the directory's log: no less than it has promised.
  public var held: Promise
  /// The newest kind of entry that this replica can read.
  public var newestKind = Command.newestKind
  /// What other members have promised.
  public var heard: [HeardPromise] = []
  /// Where members and clients find this replica, HOST:PORT; empty where they do as `peers` says.
  public var address = ""
  /// The member for which the caller takes the other replica; `.none` where it only asks who is there.
  public var callee = NodeID.none
  /// `nil` if the hello states none; see `ReleaseFloor`.
  package var release: ReleaseNumber? = .current
  package var zone: ZoneName?

  public init(
    node: NodeID, directory: DirectoryID, process: UInt64, group: GroupMembers?, peers: [PeerAddress],
    held: Promise
  ) {
    (self.node, self.directory, self.process) = (node, directory, process)
    (self.group, self.peers, self.held) = (group, peers.sorted { $0.node < $1.node }, held)
  }
}

/// Why a replica does not take another one for a member. It is told to that one too, which ends or falls silent.
public struct PeerRefusal: Error, Hashable, Sendable, CustomStringConvertible {
  public enum Code: UInt8, Hashable, Sendable {
    /// It can never belong here with this directory and these flags: it should stop.
    case foreign = 1
    /// Another process of the same directory still answers: it should stop.
    case copied = 2
    /// It lacks what it has promised: it must neither vote nor acknowledge any more.
    case forgetful = 3
    /// It was a member, and is none any more: it should stop.
    case removed = 4
  }

  public var code: Code
  /// What is wrong and what to do, for the operator of the refused replica.
  public var detail: String

  public init(_ code: Code, _ detail: String) { (self.code, self.detail) = (code, detail) }

  public var description: String { detail }
}

extension FeatureLevel {
  /// Why a group at this level refuses a replica; `nil` if its release supports the level.
  public func refusal(of hello: PeerHello) -> PeerRefusal? {
    guard !isSupported(newestKind: hello.newestKind) else { return nil }
    return PeerRefusal(
      .foreign,
      "the group uses feature level \(rawValue), which the release on member \(hello.node.rawValue) does not support: "
        + "upgrade that member")
  }
}
