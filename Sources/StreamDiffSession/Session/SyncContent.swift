public import StreamDiffCore

/// A keyspace's content that does not change while it is read: its Merkle tree, and the digest records below it. Calls
/// may block: a session makes them on a thread that may.
public protocol SyncContent: Sendable {
  /// The applied index of a replica's content; zero elsewhere.
  var index: LogIndex { get }

  /// Up to date: no leaf is dirty.
  var tree: MerkleTree { get }

  /// Whether the content is the result of a completed push. A session reports it in its hello.
  var pushState: PushState { get }

  /// The keys that expire, each with `KeyDeadline.bytes` as its value; `nil` if there are none. `tree` does not cover them.
  var deadlines: (any SyncSource)? { get }

  /// Appends the records with `lower <= key < upper` (`nil`: to the end) in key order, at most `limit` of them.
  func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws

  /// Announces ranges whose records will be read next, for content that can fetch them together.
  func expectRecords(in ranges: [KeyRange]) throws
}

extension SyncContent {
  public var index: LogIndex { .zero }
  public var pushState: PushState { .unknown }
  public var deadlines: (any SyncSource)? { nil }

  public func expectRecords(in ranges: [KeyRange]) throws {}

  /// Reads a page of records over the ranges that a machine requests.
  /// - Returns: the records, and whether all ranges are exhausted.
  package func read(_ request: RecordRequest) throws -> (records: [DigestRecord], isEnd: Bool) {
    var records: [DigestRecord] = []
    var keyBytes = 0
    try expectRecords(in: request.ranges)
    for range in request.ranges {
      let room = SyncLimits.recordsPerRead - records.count
      guard room > 0 else { return (records, false) }
      let start = records.count
      try readRecords(from: range.lower, to: range.upper, limit: room, into: &records)
      for index in start..<records.count {
        keyBytes += records[index].key.count
        guard keyBytes >= SyncLimits.keyBytesPerRead, index + 1 < records.count else { continue }
        records.removeSubrange((index + 1)...)
        return (records, false)
      }
      if records.count == SyncLimits.recordsPerRead || keyBytes >= SyncLimits.keyBytesPerRead {
        return (records, false)
      }
    }
    return (records, true)
  }
}

/// Content that a sender brings to its receiver.
public protocol SyncSource: SyncContent {
  /// What a user counts: the files and links of a directory, or every entry.
  var countedEntries: Int { get }

  /// Visits the value of each key once, in order. One session makes one call at a time, from any thread.
  /// - Parameter keys: a run of planned puts, a few thousand with a few MiB of values: in key order, except that a
  ///   file's record may come behind its parts and pieces, and its pieces may come in file order.
  /// - Throws: `SyncLocalError(.sourceChanged)` when a value is gone or no longer has its digest, or what `visit` throws.
  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws

  /// Reads records and pages of a directory keyspace, like `readValues`. A session asks for them one at a time, to put the
  /// pieces of a file in order. A source implements this if it has a cheaper way to read so little.
  func readLists(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws

  /// Makes what orders the operations of one round where `PlanRules.order` is `.contentFirst`.
  func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter
}

extension SyncSource {
  public var countedEntries: Int { tree.count }

  public func readLists(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try readValues(of: keys, visit)
  }

  /// Entries that do not depend on each other; a source of a directory has an order of its own.
  public func sorter(_ rules: PlanRules, for kind: KeyspaceKind) -> any OperationSorter {
    precondition(kind != .directory, "the source of a directory has to bring a sorter of its own")
    return EntrySorter(rules)
  }
}

/// Content that a receiver changes. Blocking work belongs on threads of its own.
public protocol SyncSink: Sendable {
  /// The content before the first operation. Called once.
  func content() async throws -> any SyncContent

  /// Opens the sink for a session that may have had connections before. Called once, in place of `content`.
  /// - Parameter sender: the sender's hello, where it has come already.
  func open(for sender: Hello?) async throws -> SinkOpening

  /// Takes complete operations, one run after the other.
  ///
  /// Returns when it has room for more: that is how a slow disk slows the sender. `done` is called once for each call
  /// that returned, in their order, when the run is durable and visible: from any thread, before or after the return.
  func apply(
    _ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void
  ) async throws

  /// The content when every run so far is durable and visible.
  func seal() async throws -> any SyncContent
}

extension SyncSink {
  /// Opens a sink that remembers no sessions.
  public func open(for sender: Hello?) async throws -> SinkOpening {
    SinkOpening(content: try await content())
  }
}

/// Where a receiver begins.
public struct SinkOpening: Sendable {
  public var content: any SyncContent
  /// The last operation of the session that was decided over earlier connections, and how many were conflicts.
  public var lastOrdinal: Ordinal
  public var conflicts: UInt64
  /// Whether the sink reports `AppliedRun.position` for each run that ends a patch, so that the session never has it seal.
  package var isStream: Bool = false

  public init(content: any SyncContent, lastOrdinal: Ordinal = .zero, conflicts: UInt64 = 0) {
    (self.content, self.lastOrdinal, self.conflicts) = (content, lastOrdinal, conflicts)
  }
}

/// The result of applying a run.
public struct AppliedRun: Hashable, Sendable {
  /// The log index that applied it; zero where there is no log.
  public var index: LogIndex
  /// Operations of this run that were refused because what they replace had changed.
  public var conflicts: Int
  /// The content behind a run that ends a patch of a stream.
  package var position: SyncPosition?

  public init(index: LogIndex = .zero, conflicts: Int = 0) {
    (self.index, self.conflicts) = (index, conflicts)
  }
}

extension DigestReader where Self: SyncContent, ReadError == any Error {
  package func forEachRecord(
    from lower: [UInt8], to upper: [UInt8]?,
    _ body: (_ key: Span<UInt8>, _ digest: Digest, _ valueBytes: Int) -> Void
  ) throws {
    var next: [UInt8]? = lower
    while let start = next {
      var page: [DigestRecord] = []
      try readRecords(from: start, to: upper, limit: SyncLimits.recordsPerRead, into: &page)
      for record in page {
        let key = record.key
        body(key.span, record.digest, record.valueBytes)
      }
      next = page.count < SyncLimits.recordsPerRead ? nil : page.last.map { $0.key + [0] }
    }
  }
}
