/// The retained versions of a keyspace, as a client sees them.
public struct VersionLog: Hashable, Sendable {
  /// One published version.
  public struct Version: Hashable, Sendable {
    public let number: UInt64
    public let root: Digest
    public package(set) var entries = 0
    /// The files and links of a directory keyspace; `nil` unless the server has counted them.
    package var files: Int?
    /// The size of the keys and values.
    public package(set) var bytes = 0
    /// Seconds since 1970.
    public package(set) var created: UInt64 = 0
    public package(set) var writer = ""
    public package(set) var message = ""
    public package(set) var tags: [String] = []
    /// The size of the replaced entries that the server keeps for this version.
    public package(set) var retainedBytes = 0
    /// Whether its content comes from an ordinary push that did not finish, so that it may mix two releases.
    public package(set) var hasUnfinishedPush = false
    /// Whether this is the content that the keyspace had before it became versioned.
    package var isAdopted = false
    /// Whether a repository lists it although machines cannot deploy it, as after the loss of an object.
    package var isUnusable: Bool = false
    /// The tags whose last move has left this version.
    package var formerTags: [String] = []
    /// The patterns with which `publish` has left files out. Only the versions of a `ChannelPosition` have them.
    package var keptBack: [String] = []

    package init(number: UInt64, root: Digest) {
      self.number = number
      self.root = root
    }

    /// Whether a release of the same content can do without a new version.
    package var standsForItsRoot: Bool { !hasUnfinishedPush && !isUnusable }

    /// The name that selects this version, such as `v12`.
    public var name: String { "v\(number)" }
  }

  /// The unpublished changes of a running or failed push.
  public struct Draft: Hashable, Sendable {
    /// The push that is still writing; `nil` if there is none.
    public let writer: String?
    /// The size of the newest version's entries that the draft has replaced.
    public let retainedBytes: Int

    package init(writer: String?, retainedBytes: Int) {
      self.writer = writer
      self.retainedBytes = retainedBytes
    }
  }

  /// One move of a tag.
  package struct Move: Hashable, Sendable {
    /// `nil` if the move created the tag.
    package var from: UInt64?
    package var to: UInt64
    /// Seconds since 1970.
    package var time: UInt64 = 0
    package var writer = ""
    package var message = ""
    package var isRollback = false
    /// The log entry of the move; zero if it is unknown. Equality ignores it, because not every member of a group may send it.
    package var index: LogIndex = .zero

    package init(from: UInt64?, to: UInt64) {
      self.from = from
      self.to = to
    }

    package init(_ move: TagMove) {
      self.init(from: move.from?.rawValue, to: move.to.rawValue)
      (time, writer, message) = (move.note.time / 1000, move.note.writer, move.note.message)
      isRollback = move.isRollback || move.isSkippingRollback
      index = move.index
    }

    /// Any move to a lower number counts as a rollback, whichever command has made it.
    package var withdraws: Bool { isRollback || to < from ?? 0 }

    package static func == (left: Self, right: Self) -> Bool {
      (left.from, left.to, left.time, left.writer, left.message, left.isRollback)
        == (right.from, right.to, right.time, right.writer, right.message, right.isRollback)
    }

    package func hash(into hasher: inout Hasher) {
      hasher.combine(to)
      hasher.combine(time)
    }
  }

  /// The latest moves of a tag, the newest first, and its rollout.
  package struct TagHistory: Hashable, Sendable {
    /// The most that one answer has.
    package static let maximumCount: Int = 1024

    package let moves: [Move]
    package let rollout: BatchRollout?

    package init(moves: [Move], rollout: BatchRollout?) {
      self.moves = moves
      self.rollout = rollout
    }
  }

  /// The newest first. It is empty until the first push has finished.
  public package(set) var versions: [Version] = []
  public package(set) var kind = KeyspaceKind.plain
  /// How many versions are retained, those of `stable` before others. Tagged versions are retained too.
  public package(set) var keep = 0
  public package(set) var draft: Draft?
  /// What the leader is working on, such as a revert, in words.
  public package(set) var job: String?
  /// Why these numbers may name other content in the group that the keyspace was copied from, in words.
  package var ownNumbers: String?
  /// The latest moves of the tag that the request has named, the newest first.
  package var moves: [Move] = []
  /// The rollout of the tag that the request has named.
  package var rollout: BatchRollout?
  /// For the first of the further tags that the request has named.
  package var otherTags: [TagHistory] = []
  /// Empty unless the request has named a tag and no version.
  package var ledger: ReleaseLedger = ReleaseLedger()
  /// Whether `stable` was ever removed. It may exist again.
  package var wasStableRemoved: Bool = false
  /// Whether the server was asked, and has found a deploy file in no retained version.
  package var lacksDeployFiles: Bool = false
  /// Only if the request has asked for it.
  package var lineage: Lineage?
  /// The applied index at which the log was read.
  public package(set) var index = LogIndex.zero

  package init() {}

  /// The newest version.
  public var head: Version? { versions.first }

  /// What a reader gets that names no version.
  package var defaultVersion: DefaultVersion {
    let hasStable = versions.contains { $0.tags.contains(VersionTag.stable.description) }
    return DefaultVersion(hasStable: hasStable, wasStableRemoved: wasStableRemoved)
  }

  /// Whether the newest version stays retained when a push publishes another.
  package var retainsHead: Bool {
    guard let head else { return false }
    if !head.tags.isEmpty || !head.formerTags.isEmpty { return true }
    // At the limit, the oldest version without a tag gives way.
    let hasRoom =
      versions.count < VersionLimits.versions
      || versions.dropFirst().contains { $0.tags.isEmpty && $0.formerTags.isEmpty }
    return keep > 1 && hasRoom
  }

  /// The size of all replaced entries that the server keeps.
  public var retainedBytes: Int { versions.reduce(draft?.retainedBytes ?? 0) { $0 &+ $1.retainedBytes } }
}

/// One page of the difference between two versions.
public struct VersionDiff: Hashable, Sendable {
  public struct Change: Hashable, Sendable {
    public enum Kind: String, Sendable { case added, changed, deleted }

    /// A key, or a path in a directory keyspace. The path of a directory ends in "/".
    public let key: [UInt8]
    public let kind: Kind

    package init(key: [UInt8], kind: Kind) {
      self.key = key
      self.kind = kind
    }
  }

  public let from: VersionLog.Version
  public let to: VersionLog.Version
  public let kind: KeyspaceKind
  /// In key order. A page may have none.
  public package(set) var changes: [Change] = []

  package init(from: VersionLog.Version, to: VersionLog.Version, kind: KeyspaceKind) {
    self.from = from
    self.to = to
    self.kind = kind
  }
}
