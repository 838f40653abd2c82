import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// What happens to a versioned keyspace, by the name that a run prints. In 200 seeds, each of them happens.
package enum VersionEvent: String, CaseIterable, Sendable {
  case publish = "a push published"
  case adoption = "existing entries published as the first version"
  case revert = "a revert published"
  case killedClient = "a client killed during its push"
  case resumedDraft = "a push that continued a draft"
  case foundVersion = "a retry that found its version"
  case discard = "an abandoned draft discarded"
  case readDuringDraft = "a read while the stored entries were not a version"
  case snapshotDuringDraft = "a snapshot with a draft"
  case leaderEndedInDraft = "a leader ended during a draft"
  case leaderEndedInJob = "a leader ended during a discard, a revert or the removal of a layer"
  case powerCutInDraft = "a power cut during a draft or a job"
  case repair = "a repair of a state with versions"
}

/// The clients of a versioned keyspace in a simulated group, and what they and its readers have seen.
struct VersionWorkload {
  typealias Entries = [[UInt8]: [UInt8]]

  /// An applied command, with the stored position if it was a seal.
  struct Answer: Sendable {
    var outcome: StateMachine.Outcome
    var position: KeyspacePosition?
  }

  /// A client that pushes one source after another.
  struct Pusher {
    enum Phase {
      case idle
      case beginning
      /// The operations that are still to be sent.
      case writing(ArraySlice<Operation>)
      case sealing
      case publishing
    }

    var phase = Phase.idle
    var source: Entries = [:]
    var session = SessionID(high: 0, low: 0)
    var resumes = false
    var fence = LogIndex.zero
    var lastOrdinal = Ordinal.zero
    /// The command that is under way. Its process is identified by number, so that a killed one is released.
    var call: (answer: AsyncCondition<Result<Answer, ReplicaError>?>, process: UInt64, deadline: Duration)?
  }

  static let name = KeyspaceName("site") ?? .default

  /// In a directory keyspace, the entries are pieces.
  let kind: KeyspaceKind
  var pushers = [Pusher(), Pusher()]
  /// Every source that a client has tried to push, by its root.
  var sources: [Digest: Entries] = [:]
  /// The root of each version that a client or a reader has seen.
  var roots: [VersionNumber: Digest] = [:]
  /// By member: the copy of a watcher that applies the difference between versions.
  var watchers: [Int: (version: VersionNumber, entries: Entries)] = [:]
  var counts: [VersionEvent: Int] = [:]
  var hasEnded = false

  mutating func count(_ event: VersionEvent) { counts[event, default: 0] += 1 }

  mutating func saw(_ version: VersionRecord) throws {
    guard let known = roots.updateValue(version.root, forKey: version.number) else {
      return count(version.isAdopted ? .adoption : version.reverted == nil ? .publish : .revert)
    }
    guard known == version.root else { throw Broken("\(version.number) has had two roots") }
  }

  static func root(of entries: Entries) -> Digest {
    var builder = MerkleTreeBuilder()
    var hasher = SHA256()
    for (key, value) in entries.sorted(by: { KeyOrder.precedes($0.key, $1.key) }) {
      builder.append(
        key: key, digest: EntryDigest.of(key: key, value: value, using: &hasher), valueBytes: value.count)
    }
    return builder.finish().root
  }

  // MARK: Readers

  /// Checks the head of a view, and one other retained version.
  /// - Returns: whether the stored entries differ from the head.
  mutating func check(_ view: StateView, using random: inout SeededRandom) throws -> Bool {
    guard let state = try view.versionState(of: Self.name) else { return false }
    let versions = try view.versions(of: Self.name) ?? []
    guard let head = versions.last, let other = versions.randomElement(using: &random) else {
      guard !state.isUnpublished || view.keyspace(named: Self.name) == nil else {
        throw Broken("a reader sees a keyspace before its first version")
      }
      return false
    }
    try check(head, in: view)
    try check(other, in: try view.pinned(to: other.number, of: Self.name))
    return try view.stored.keyspace(named: Self.name).map { try view.stored.position(of: $0).root }
      != head.root
  }

  mutating func check(_ version: VersionRecord, in view: StateView?) throws {
    guard let view, let keyspace = view.keyspace(named: Self.name) else {
      throw Broken("\(version.number) is missing")
    }
    try saw(version)
    let page = try view.scan(in: keyspace, maximumEntries: .max, maximumBytes: .max)
    let entries = Entries(uniqueKeysWithValues: page.entries.map { ($0.key, $0.value) })
    if version.isAdopted, Self.root(of: entries) == version.root { sources[version.root] = entries }
    guard entries == sources[version.root], try view.position(of: keyspace) == version.position else {
      throw Broken("\(version.number) at entry \(view.index.rawValue) is not what a client has pushed")
    }
  }

  /// Brings a member's watcher to the head. It starts again if its version has been forgotten.
  mutating func watch(_ view: StateView, of member: Int) throws {
    guard let head = try view.version(of: Self.name), let keyspace = view.keyspace(named: Self.name),
      let expected = sources[head.root]
    else { return }
    defer { watchers[member] = (head.number, expected) }
    guard let (version, known) = watchers[member], version != head.number else { return }
    var entries = known
    var after: [UInt8]?
    repeat {
      guard
        let page = try view.difference(of: Self.name, from: version, to: head.number, after: after, limit: 3)
      else { return }
      for change in page.changes { entries[change.key] = try view.get(change.key, in: keyspace) }
      after = page.last
    } while after != nil
    guard entries == expected else {
      throw Broken("the changes from \(version) do not lead to \(head.number)")
    }
  }
}
