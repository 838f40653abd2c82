/// A migration as its leader sees it. Measurements start again when the leader changes.
public struct MigrationStatus: Hashable, Sendable {
  /// A key that needs an operator's attention.
  public struct ListedKey: Hashable, Sendable {
    public let key: [UInt8]
    public let reason: String

    package init(_ key: [UInt8], reason: String) {
      self.key = key
      self.reason = reason
    }
  }

  /// The keys of one kind that a dry run found in the store.
  public struct KeyCount: Hashable, Sendable {
    /// What the plan does with the keys.
    public enum Fate: String, CaseIterable, Sendable {
      case movable
      /// They would close the gate `skipped_keys`.
      case unsupported
      /// A pattern of `MigrationPlan.excluded` leaves them where they are.
      case excluded
    }

    public let fate: Fate
    /// `string`, `ttl` for a string that expires, `lease`, `size`, or another type of Redis, such as `hash`.
    public let kind: String
    public package(set) var keys: Int
    /// One of the keys.
    public let example: [UInt8]

    package init(_ fate: Fate, kind: String, keys: Int, example: [UInt8]) {
      self.fate = fate
      self.kind = kind
      self.keys = keys
      self.example = example
    }
  }

  /// The steps of a completed cutover or rollback.
  public struct Timing: Hashable, Sendable {
    public package(set) var freeze = Duration.zero
    public package(set) var align = Duration.zero
    public package(set) var `switch` = Duration.zero
    /// How long writes had to wait.
    public var pause: Duration { freeze + align + self.switch }

    package init() {}
  }

  /// What happened to a record.
  public enum Outcome: String, CaseIterable, Sendable {
    /// Read in a full pass over the store.
    case scanned
    case copied, deleted
    /// Found to be of a kind that cannot be carried over.
    case skipped
    /// Compared in the shadow phase.
    case matched, mismatched
    /// A client's read that was not compared, because the queue was full.
    case dropped
    /// Written directly to the store while the group owned it.
    case stray
    /// Part of a copied batch that failed and was tried again.
    case failed
  }

  /// The most keys in `skipped` and in `strays`.
  package static let listLimit = 100

  public package(set) var id = ""
  public package(set) var keyspace: KeyspaceName
  public package(set) var plan = MigrationPlan(store: "", origin: .group)
  public package(set) var owner = MigrationSide.group
  public package(set) var phase = MigrationPhase.finished
  public package(set) var epoch = LogIndex.zero
  /// Why the migration makes no progress.
  public package(set) var problem: String?
  /// How far the copy is behind the owner.
  public package(set) var lag = Duration.zero
  /// The roots at the last comparison.
  public package(set) var groupRoot: Digest?
  public package(set) var storeRoot: Digest?
  public package(set) var groupEntries = 0
  public package(set) var storeEntries = 0
  /// The completed share of the running full pass, from 0 to 1; 1 if none is running.
  public package(set) var progress = 1.0
  public package(set) var records: [Outcome: Int] = [:]
  /// The gates of the next cutover or rollback.
  public package(set) var gates: [MigrationGate] = []
  /// The first keys that cannot be carried over.
  public package(set) var skipped: [ListedKey] = []
  /// Empty except after a dry run.
  public package(set) var keyCounts: [KeyCount] = []
  /// The first direct writes that were saved and overwritten.
  public package(set) var strays: [ListedKey] = []
  public package(set) var lastCutover: Timing?
  /// Why the last attempt to change the owner was aborted.
  public package(set) var lastAbort: String?
  /// Warnings and advice.
  public package(set) var notes: [String] = []

  package init(of keyspace: KeyspaceName, _ record: MigrationRecord? = nil) {
    self.keyspace = keyspace
    guard let record else { return }
    id = record.id.description
    plan = record.plan
    owner = record.owner
    phase = record.phase
    epoch = record.epoch
    if phase == .suspended { problem = record.suspension?.description }
  }
}
