public import StreamDiffCore
import Synchronization

/// The state at one applied index, as readers see it. A versioned keyspace shows one published version, by default its head.
/// Drafts, histories and keyspaces that were never published are only in `stored`.
///
/// Reads do not block writes. A view keeps the engine open and old records on disk, so release it when the work is done.
public final class StateView: EntryView {
  /// What the view shows of a keyspace.
  private enum Content {
    /// The keyspace is not versioned, or its entries are frozen until they are its first version.
    case stored
    case unpublished
    case version(VersionRecord, VersionReader)
  }

  public let stored: StoredView
  private let state: StateStore.Published
  /// Versioned keyspaces that were read or pinned, by id.
  private let contents: Mutex<[UInt32: Content]>
  private let versionTrees = Mutex<[UInt32: MerkleTree]>([:])

  convenience init(_ reads: any EngineReads, _ state: StateStore.Published, _ trees: [UInt32: MerkleTree]) {
    self.init(StoredView(reads, state.keyspaces, trees, audit: state.digestAudit), state, [:])
  }

  private init(_ stored: StoredView, _ state: StateStore.Published, _ contents: [UInt32: Content]) {
    self.stored = stored
    self.state = state
    self.contents = Mutex(contents)
  }

  public var index: LogIndex { state.applied }
  public var term: Term { state.term }
  /// `nil` in a group of one that was never formed.
  public var members: GroupMembers? { state.members }
  package var controls: ControlTable { state.controls }
  package var epochs: EpochHistory { state.epochs }
  package var writers: WriterRecords { WriterRecords(state.writers) }
  var sessions: SessionTable { state.sessions }

  /// The index of the last commit that has changed the keyspace; zero if none has since the state was opened.
  package func lastChange(of keyspace: KeyspaceRecord) -> LogIndex {
    state.lastChanges[keyspace.id]?.upperBound ?? .zero
  }

  /// Whether a key of the keyspace has ever had a deadline. Reads nothing.
  package func mayHaveDeadlines(_ name: KeyspaceName) -> Bool { state.expiring.contains(name) }

  public var keyspaces: [KeyspaceRecord] { stored.keyspaces.filter(isVisible) }

  public func keyspace(named name: KeyspaceName) -> KeyspaceRecord? {
    stored.keyspace(named: name).flatMap { isVisible($0) ? $0 : nil }
  }

  /// A keyspace whose history cannot be read is visible, so that its reads report the error.
  private func isVisible(_ keyspace: KeyspaceRecord) -> Bool {
    if case .unpublished? = try? content(of: keyspace) { false } else { !keyspace.name.isHidden }
  }

  public func tree(of keyspace: KeyspaceRecord) throws(StorageError) -> MerkleTree {
    switch try content(of: keyspace) {
    case .stored: return try stored.tree(of: keyspace)
    case .unpublished: return MerkleTree()
    case .version(let version, let versioned):
      return try versionTrees.withLock { (trees) throws(StorageError) in
        if let tree = trees[keyspace.id] { return tree }
        let tree = try state.versionTrees.tree(withRoot: version.root) { () throws(StorageError) in
          try versioned.tree(of: version)
        }
        trees[keyspace.id] = tree
        return tree
      }
    }
  }

  public func position(of keyspace: KeyspaceRecord) throws(StorageError) -> KeyspacePosition {
    switch try content(of: keyspace) {
    case .stored: try stored.position(of: keyspace)
    case .unpublished: .empty
    case .version(let version, _): version.position
    }
  }

  public func reads(of keyspace: KeyspaceRecord) throws(StorageError) -> any EngineReads {
    switch try content(of: keyspace) {
    case .stored: stored.reads
    case .unpublished: EmptyReads(path: stored.reads.path)
    case .version(let version, let versioned): versioned.reads(of: version.number)
    }
  }

  public func searchForLostDigests(in range: KeyRange, of keyspace: KeyspaceRecord)
    throws(StorageError) -> StorageError?
  {
    try stored.searchForLostDigests(in: range, of: keyspace)
  }

  /// Throws if the keyspace's tree may lack an entry, because a search for lost digest records has failed. Call it after
  /// `tree(of:)`, which compares the tree of a version with its published root.
  package func checkRoot(of name: KeyspaceName) throws(StorageError) {
    guard !isVersioned(name), let keyspace = stored.keyspace(named: name) else { return }
    try stored.checkRoot(of: keyspace)
  }

  private func content(of keyspace: KeyspaceRecord) throws(StorageError) -> Content {
    guard state.versioned.contains(keyspace.name) else { return .stored }
    if let known = contents.withLock({ $0[keyspace.id] }) { return known }
    guard let versioned = try VersionReader(keyspace, in: stored) else { return .stored }
    var content: Content = versioned.state.isUnpublished ? .unpublished : .stored
    if let number = versioned.state.head, let head = try versioned.version(number) {
      content = .version(head, versioned)
    }
    contents.withLock { [content] in $0[keyspace.id] = content }
    return content
  }

  // MARK: Versions

  /// Whether the keyspace is versioned, even if it has no version yet. Reads nothing.
  package func isVersioned(_ name: KeyspaceName) -> Bool { state.versioned.contains(name) }

  /// The version that this view shows; `nil` if the keyspace is not versioned or has no version yet.
  package func version(of name: KeyspaceName) throws(StorageError) -> VersionRecord? {
    guard let keyspace = stored.keyspace(named: name),
      case .version(let version, _) = try content(of: keyspace)
    else { return nil }
    return version
  }

  /// The retained versions with their tags, oldest first; `nil` if the keyspace is not versioned.
  package func versions(of name: KeyspaceName) throws(StorageError) -> [VersionRecord]? {
    guard let versioned = try versioned(name) else { return nil }
    return try stored.source.versions(in: versioned.history)
  }

  /// - Returns: `nil` if the keyspace is not versioned.
  package func versionState(of name: KeyspaceName) throws(StorageError) -> VersionState? {
    try versioned(name)?.state
  }

  /// A view in which every read of the keyspace shows that version. Other keyspaces are as in this view.
  /// - Returns: `nil` unless the version is retained.
  package func pinned(to number: VersionNumber, of name: KeyspaceName) throws(StorageError) -> StateView? {
    guard let versioned = try versioned(name), let version = try versioned.version(number) else { return nil }
    var contents = contents.withLock { $0 }
    contents[versioned.keyspace.id] = .version(version, versioned)
    return StateView(stored, state, contents)
  }

  func versioned(_ name: KeyspaceName) throws(StorageError) -> VersionReader? {
    guard isVersioned(name), let keyspace = stored.keyspace(named: name) else { return nil }
    if case .version(_, let versioned) = try content(of: keyspace) { return versioned }
    return try VersionReader(keyspace, in: stored)
  }
}
