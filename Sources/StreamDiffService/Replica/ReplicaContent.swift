public import StreamDiffCore
import StreamDiffReplica
public import StreamDiffStorage

/// A keyspace of a replica as it was at one index. It keeps the view open.
public struct ReplicaContent: SyncSource {
  public let index: LogIndex
  public let tree: MerkleTree
  public let pushState: PushState
  public let deadlines: (any SyncSource)?
  /// `nil`: there is no such keyspace, and the content is empty.
  public let keyspace: KeyspaceRecord?
  private let view: any EntryView
  private let state: StateView
  /// Learns which values a push reads.
  var patcher: EntryPatcher?
  /// May be false for a client's pull: the client checks the SHA-256 of each piece.
  var hashesPacked: Bool = true
  /// For a reader that takes whole files in file order.
  var places: FilePlaces?
  /// May be false for a repair: the member compares its whole state with the group's root.
  var needsCompleteSearch: Bool = true
  /// Learns of the damage that reads of values meet.
  private var status: ReplicaStatus?

  /// The published content. Blocks while it updates the keyspace's tree, unless the view has done so.
  /// - Throws: also if a read error may hide an entry from the tree.
  public init(_ view: StateView, keyspace name: KeyspaceName) throws {
    try self.init(forRootIn: view, keyspace: name)
    try view.checkRoot(of: name)
    if view.mayHaveDeadlines(name) { try view.checkRoot(of: name.deadlines) }
  }

  /// The published content, for a caller that transfers nothing by its tree.
  init(forRootIn view: StateView, keyspace name: KeyspaceName) throws {
    try self.init(name.deadlinesOwner == nil ? view : view.stored, of: view, name)
  }

  /// The stored content, which includes a draft: only for the keyspace's writer, and for repairs.
  public init(stored view: StateView, keyspace name: KeyspaceName) throws {
    try self.init(view.stored, of: view, name)
  }

  private init(_ view: any EntryView, of state: StateView, _ name: KeyspaceName) throws {
    (self.view, self.state) = (view, state)
    index = state.index
    pushState = state.pushState(of: name)
    keyspace = view.keyspace(named: name)
    tree = try keyspace.map { try view.tree(of: $0) } ?? MerkleTree()
    let expiring =
      state.mayHaveDeadlines(name) ? try ReplicaContent(stored: state, keyspace: name.deadlines) : nil
    deadlines = expiring?.tree.count == 0 ? nil : expiring
  }

  /// Content without entries.
  init(emptying other: ReplicaContent) {
    (view, state, index, pushState) = (other.view, other.state, other.index, other.pushState)
    (keyspace, tree, deadlines) = (nil, MerkleTree(), nil)
  }

  /// The content for a reader of whole files whose result is verified by a root or a SHA-256, as that of a patch or a delta is.
  var readInFileOrder: ReplicaContent {
    var content = self
    (content.hashesPacked, content.places) = (false, FilePlaces())
    return content
  }

  /// The content for a reader that carries on after a failed read, as that of a patch or a delta does. Otherwise the replica
  /// would not know of the damage, and a new version would inherit it.
  func reportingDamage(to status: ReplicaStatus) -> ReplicaContent {
    var content = self
    content.status = status
    return content
  }

  /// `nil` for stored content.
  var publishedView: StateView? { view as? StateView }
  var storedEntries: StoredEntries? { keyspace.flatMap { StoredEntries(view, keyspace: $0.name) } }

  public func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    guard let keyspace else { return }
    let page = try view.digests(in: keyspace, ranges: [(lower: lower, upper: upper)], limit: limit)
    let end = page.count < limit ? upper : page.last.map { $0.key + [0] } ?? lower
    let readError = try view.searchForLostDigests(in: KeyRange(from: lower, to: end), of: keyspace)
    if let readError, needsCompleteSearch { throw readError }
    records += page
  }

  public func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    try notingDamage {
      try view.visitValues(of: keys, in: existingKeyspace(), hashesPacked: hashesPacked, using: places) {
        index, value in
        guard let value else { throw Self.missingValue }
        try visit(index, value.bytes)
      }
    }
  }

  /// Reads through the cache, which then has the index and the block for the next file.
  public func readLists(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    for index in keys.indices {
      let stored = try notingDamage { try view.get(keys[index], in: existingKeyspace()) }
      guard let value = stored else { throw Self.missingValue }
      try visit(index, value.span.bytes)
    }
  }

  private func notingDamage<Value>(_ read: () throws -> Value) rethrows -> Value {
    do { return try read() } catch {
      status?.noteDamage(error)
      throw error
    }
  }

  private func existingKeyspace() throws -> KeyspaceRecord {
    guard let keyspace else {
      throw SyncLocalError(.sourceFailed, "a keyspace that does not exist has no values")
    }
    return keyspace
  }

  private static var missingValue: SyncLocalError {
    SyncLocalError(.sourceChanged, "a value that the view's records announce is not there")
  }
}

extension ReplicaContent: DueKeyIndex {
  package func indexedDueKeys(at now: KeyDeadline, limit: Int) throws -> [[UInt8]] {
    guard let index = keyspace.flatMap({ state.deadlineIndex(of: $0.name) }) else { return [] }
    return try state.expiries(in: index, from: [], before: now + .milliseconds(1), limit: limit).map(\.key)
  }
}

extension ReplicaContent: DeltaBase {
  package var readsInAnyOrder: Bool { keyspace?.kind == .directory }

  package func expectations(of keys: [[UInt8]]) throws -> [Expectation] {
    guard let keyspace, !keys.isEmpty else { return keys.map { _ in .absent } }
    var records = try view.digests(in: keyspace, ranges: keys.map { (lower: $0, upper: $0 + [0]) })[...]
    return keys.map { records.first?.key == $0 ? .digest(records.removeFirst().digest) : .absent }
  }
}
