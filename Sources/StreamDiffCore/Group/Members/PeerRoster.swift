/// Who the other replicas are, as far as one replica knows. It is asked about each hello that arrives, and told each promise.
///
/// Promises are remembered in memory only: after a restart, a replica learns them again from the hellos of others.
///
/// Members exchange their promises once a second. One that has fallen short of its own notes that on disk, and from
/// then on neither votes nor acknowledges. A replica that is only in a newer list of members gets answers, but does not
/// count in votes.
public struct PeerRoster: Hashable, Sendable {
  /// What another replica is to this one.
  public enum Standing: Hashable, Sendable {
    /// It counts in votes and acknowledgements.
    case member
    /// It names this group and is not in the list here, which may be the older one: it is answered, and does not count.
    case unlisted
    /// A member that has not written the list down yet. It takes it from this replica's hello, and says hello again.
    case newcomer
  }

  private var own: PeerHello
  /// What the directories of other members have promised.
  private var promises: [DirectoryID: HeardPromise] = [:]
  /// The newest kinds of log entry that members can read, as they have said since this replica's start.
  private var kinds: [DirectoryID: UInt8] = [:]

  /// - Parameter own: what this replica says of itself. Without a group it is a group of one, to which nobody else belongs.
  public init(_ own: PeerHello) { self.own = own }

  /// The group's members have changed. What was heard of those that stay is still true.
  public mutating func follow(_ group: GroupMembers) { own.group = group }

  /// Whether the sender of a hello knows that this replica was removed: its list is newer, and lacks it.
  public func removal(knownBy hello: PeerHello) -> PeerRefusal? {
    guard let group = hello.group else { return nil }
    do throws(PeerRefusal) { _ = try group.recognizes(own) } catch {
      return error.code == .removed ? error : nil
    }
    return nil
  }

  /// Decides what the sender of a hello is.
  /// - Throws: why it is refused. Tell it, and close the connection.
  public mutating func receive(_ hello: PeerHello) throws(PeerRefusal) -> Standing {
    guard let group = own.group else {
      throw PeerRefusal(
        .foreign,
        "member \(own.node.rawValue) (directory \(own.directory)) is a group of one, to which member "
          + "\(hello.node.rawValue) (directory \(hello.directory)) does not belong: correct its --peers")
    }
    guard try group.recognizes(hello) else { return .unlisted }
    // Even from one that lacks entries itself.
    for heard in hello.heard where group[heard.directory] != nil && heard.directory != own.directory {
      if promises[heard.directory].map({ $0.promise < heard.promise }) ?? true {
        promises[heard.directory] = heard
      }
    }
    let known = promises[hello.directory]
    // What the same process said on another connection may have overtaken this.
    if let known, known.process != hello.process, hello.held < known.promise {
      throw PeerRefusal(
        .forgetful,
        "directory \(hello.directory) of member \(hello.node.rawValue) ends at \(hello.held), but has promised "
          + "\(known.promise): it is an older copy, or has lost files. Put the newest ones back")
    }
    // What it holds is no promise: its leader may replace the end of its log.
    promises[hello.directory] = HeardPromise(
      directory: hello.directory, process: hello.process, promise: known?.promise ?? .none)
    kinds[hello.directory] = hello.newestKind
    return hello.group == nil ? .newcomer : .member
  }

  /// The newest kind of log entry that one member can read; 0 for a replica that is not a member. One that has said nothing yet
  /// can read what it could when it became a member.
  public func newestKind(of node: NodeID) -> UInt8 {
    guard node != own.node else { return own.newestKind }
    return own.group?[node].map { kinds[$0.directory] ?? $0.newestKind } ?? 0
  }

  /// Takes note of a member's promise, which each tells all others once a second.
  public mutating func heard(_ promise: Promise, from member: NodeID) {
    guard let directory = own.group?[member]?.directory, let known = promises[directory] else { return }
    promises[directory]?.promise = max(promise, known.promise)
  }

  /// What to tell others of third ones, by ascending number.
  public var heard: [HeardPromise] { own.group?.members.compactMap { promises[$0.directory] } ?? [] }
}

extension Promise: CustomStringConvertible {
  public var description: String { "entry \(through.rawValue) in term \(term.rawValue)" }
}
