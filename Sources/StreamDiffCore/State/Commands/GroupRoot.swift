/// A digest of everything that whole replicas of a group have in common after one entry of the log: SHA-256 of
///
///     0x03 | index u64 | term u64 | members length u32 | members (`GroupMembers.encode`) | digest of the sessions, 32 bytes
///     | keyspaces u32 | for each, by its number: number u32 | kind u8 | name length u8 | name | root of its tree, 32 bytes
///
/// where integers are little-endian.
public struct GroupRoot: Hashable, Sendable {
  /// A keyspace and the root of its Merkle tree.
  public struct Keyspace: Hashable, Sendable {
    public var record: KeyspaceRecord
    public var root: Digest

    public init(_ record: KeyspaceRecord, root: Digest) { (self.record, self.root) = (record, root) }
  }

  /// The entry that the state covers.
  public let entry: EntryID
  public let digest: Digest

  public init(entry: EntryID, digest: Digest) { (self.entry, self.digest) = (entry, digest) }

  /// - Parameters:
  ///   - members: those in the state; `nil` in a group of one that was never formed.
  ///   - sessions: a digest of all session records.
  public init(after entry: EntryID, members: GroupMembers?, sessions: Digest, _ keyspaces: [Keyspace]) {
    var bytes: [UInt8] = [3]
    bytes.append(littleEndian: entry.index.rawValue)
    bytes.append(littleEndian: entry.term.rawValue)
    bytes.append(members?.encode() ?? [], prefix: .u32)
    bytes += sessions.bytes
    bytes.append(littleEndian: UInt32(keyspaces.count))
    for keyspace in keyspaces.sorted(by: { $0.record.id < $1.record.id }) {
      let name = Array(keyspace.record.name.description.utf8)
      bytes.append(littleEndian: keyspace.record.id)
      bytes += [keyspace.record.kind.rawValue, UInt8(name.count)] + name
      bytes += keyspace.root.bytes
    }
    self.init(entry: entry, digest: SHA256.digest(bytes))
  }
}

/// What a member says about its state at a mark.
public struct RootReport: Hashable, Sendable {
  public var root: GroupRoot
  /// Whether the state is a copy of one on which no majority had agreed. It says nothing that its source does not say.
  public var isUnjudged: Bool

  public init(_ root: GroupRoot, isUnjudged: Bool = false) {
    (self.root, self.isUnjudged) = (root, isUnjudged)
  }
}

/// What the voters of a group have found at one mark.
///
/// A majority that is equal decides who differs. Unjudged copies do not count in it: otherwise a wrong state and its copy could
/// outvote a right one. Where all voters are equal, there is nothing to decide.
public struct RootTally: Sendable {
  public enum Result: Hashable, Sendable {
    /// Too few have reported. Who has not is unknown, and never equal.
    case open
    /// A majority has this root; the others named here have another one.
    case agreed(Digest, differing: [NodeID])
    /// Voters differ, and no root can have a majority any more: nobody may be repaired from anybody.
    case disputed
  }

  public let entry: EntryID
  private let members: Members
  /// Voters that will report nothing, since their state has to be replaced.
  private let unable: [NodeID]
  private var reports: [NodeID: RootReport] = [:]

  /// - Parameter members: those in force at the mark.
  public init(at entry: EntryID, of members: Members, unable: [NodeID] = []) {
    (self.entry, self.members, self.unable) = (entry, members, unable)
  }

  /// Takes a report. Those of others than voters, and those about another entry, count for nothing.
  public mutating func add(_ report: RootReport, from voter: NodeID) {
    guard report.root.entry == entry, members.isVoter(voter) else { return }
    reports[voter] = report
  }

  public var result: Result {
    let digests = Set(reports.values.map(\.root.digest))
    if digests.count == 1, let digest = digests.first, reports.count == members.allVoters.count {
      return .agreed(digest, differing: [])
    }
    var canAgree = outcome(of: nil) != .lost
    for digest in digests {
      switch outcome(of: digest) {
      case .won:
        let differing = members.allVoters.filter { reports[$0].map { $0.root.digest != digest } ?? false }
        return .agreed(digest, differing: differing)
      case .undecided: canAgree = true
      case .lost: break
      }
    }
    return canAgree || digests.count < 2 ? .open : .disputed
  }

  /// Whether a majority has a root; `nil` stands for one that nobody has reported.
  private func outcome(of digest: Digest?) -> Members.Outcome {
    members.outcome { voter in
      if let report = reports[voter] { return !report.isUnjudged && report.root.digest == digest }
      return unable.contains(voter) ? false : nil
    }
  }
}
