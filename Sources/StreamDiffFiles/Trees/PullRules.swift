public import StreamDiffCore

/// What a pull may do to the content of its destination.
public struct PullRules: Sendable {
  /// Paths that are neither read nor written nor removed.
  public var exclusions = Exclusions.none
  /// Keeps entries that only the destination has.
  public var keepsOthers = false
  /// Refuses to remove more than half of the entries.
  public var isGuarded = false

  /// The destination is only compared, so nothing in it may change.
  package var isDryRun = false
  /// Whether the pull is a round of a follower.
  var follows: Bool = false
  /// Set if the pull records what it writes into a directory.
  var records: PullRecordStore?
  /// Deletes and replaces files even if the record does not list them.
  var deletesOtherFiles: Bool = false
  /// Replaces such files, but does not delete them.
  var replacesOtherFiles: Bool = false
  var deletionTally: DeletionTally?
  /// Set if the pull keeps the files that are edited while it runs.
  var attempts: PullAttempts?
  /// Set if the pull waits for the destination's lock.
  var claim: DestinationClaim?
  package var cache = ScanCache(directory: nil)
  /// Whether the keyspace is an archive, and whether to restore owners, set-id bits, privileged attributes and devices.
  var isArchive = false
  var restoresPrivileged = false
  /// The path in the keyspace of the one file that the destination is to be.
  var singleFile: [UInt8]?
  var lines = LineFormat.entries
  /// Drops an incomplete last line of a file of NDJSON, which is otherwise an error.
  var dropsCutLine = false
  /// Leaves out the `lost+found` at the top of a directory.
  var sparesLostAndFound = false
  /// Paths that the pull needs itself. The keyspace had them a moment ago; they stay even if it has lost them since.
  var inputs: Set<[UInt8]> = []
  /// Called for each file, link or line once it has been written or deleted.
  var onChange: (@Sendable (_ path: [UInt8], _ isDeletion: Bool) -> Void)?

  /// What the scan of the destination leaves out.
  var scanExclusions: Exclusions { sparesLostAndFound ? exclusions.sparingLostAndFound : exclusions }

  /// Whether files stay because no pull wrote them, or somebody has edited them.
  var keepsForeignFiles: Bool { records != nil && !deletesOtherFiles }

  /// Whether such files also stay if the keyspace has other content.
  var keepsEdits: Bool { keepsForeignFiles && !replacesOtherFiles }

  /// Whether the guard applies to a copy of so many keys. A follower's last key is no mass deletion.
  func guards(keys count: Int) -> Bool { isGuarded && !(follows && count == 1) }

  /// What a sink says when it refuses removals that the plan before the pull did not have.
  static let lateRefusal: String = "the keyspace has changed meanwhile; nothing is deleted now"

  public init() {}

  /// Checks a path that the server sent. A correct server sends none that is excluded.
  ///
  /// - Throws: `.refused` for an excluded path.
  func check(_ path: some Collection<UInt8>) throws(FileError) {
    if exclusions.selection?.includes(path) == false {
      throw FileError(.refused, path: printable(path), "is outside --path, and stays as it is")
    }
    guard exclusions.contains(path) else { return }
    throw FileError(.refused, path: printable(path), "matches --exclude, and stays as it is")
  }
}

/// A path that a pull left as it was, or did not write, while it did all the rest.
public struct SkippedEntry: Hashable, Sendable {
  /// The most that are listed with their reason, so that a destination that accepts nothing costs little memory.
  public static let maximumListed = 10_000

  /// A directory's path ends in "/".
  public let path: [UInt8]
  public let reason: String
}

/// The paths that a pull skips. Only the first are listed with their reason.
package struct SkippedEntries: Sendable {
  private var paths: Set<[UInt8]> = []
  package private(set) var listed: [SkippedEntry] = []

  package init() {}

  package var count: Int { paths.count }

  func contains(_ path: [UInt8]) -> Bool { !paths.isEmpty && paths.contains(path) }

  package mutating func add(_ path: [UInt8], _ reason: String) {
    guard paths.insert(path).inserted, listed.count < SkippedEntry.maximumListed else { return }
    listed.append(SkippedEntry(path: path, reason: reason))
  }

  mutating func add(_ other: SkippedEntries) {
    for entry in other.listed { add(entry.path, entry.reason) }
    paths.formUnion(other.paths)
  }
}

/// The result of a pull. Entries are files and links, or lines of NDJSON.
public struct PullSummary: Sendable {
  /// Entries written or removed.
  public let changed: Int
  /// Entries removed.
  public let deleted: Int
  /// Entries in the destination now.
  public let entries: Int
  /// The bytes of all files, or of all keys and values.
  public let bytes: UInt64
  /// The root digest of the destination's content, without excluded entries and the user's own files.
  public let root: Digest
  /// The root that a follower's next scan finds, which may include such files.
  var scannedRoot: Digest?
  /// The first `SkippedEntry.maximumListed` skipped entries.
  public let skipped: [SkippedEntry]
  public let skippedCount: Int
  /// Files that are setuid or setgid in the keyspace; a pull does not set these bits. Printable.
  public let setIDFiles: [String]
  /// The number of files and directories whose mode the destination's file system does not keep.
  public let withoutMode: Int
  /// Removed entries whose content has a new name.
  var renamed = 0
  /// Files that stay although the keyspace lacks them.
  var kept: KeptSummary = KeptSummary()
  /// Files that lack some permissions of the files that they replaced, with what they lack.
  var altered = SkippedEntries()

  init(
    changed: Int, deleted: Int, entries: Int, bytes: UInt64, root: Digest,
    skipped: SkippedEntries = SkippedEntries(), setIDFiles: Set<[UInt8]> = [],
    withoutMode: Int = 0
  ) {
    (self.changed, self.deleted, self.entries) = (changed, deleted, entries)
    (self.bytes, self.root) = (bytes, root)
    (self.skipped, skippedCount) = (skipped.listed, skipped.count)
    self.withoutMode = withoutMode
    self.setIDFiles = setIDFiles.inKeyOrder().map { printable($0) }
  }
}

/// The files and links that stay in a directory although the keyspace lacks them.
struct KeptSummary: Sendable {
  var count: Int = 0
  /// Those that an earlier pull may have written without a record, in key order.
  var unknown: [[UInt8]] = []
}

/// A sink's content for a comparison. Its values cannot be read.
public struct ComparedContent: SyncSource {
  private let content: any SyncContent
  public let countedEntries: Int
  /// Set for a directory that a pull writes in place.
  var keptFiles: KeptFiles?

  init(_ content: any SyncContent, files: Int) { (self.content, countedEntries) = (content, files) }

  /// Whether the peer's record of a file differs from the one here in the setuid and setgid bits alone.
  ///
  /// - Parameter operation: replaces the peer's record by the one here.
  public func differsOnlyInSetIDBits(_ operation: PlannedOperation) -> Bool {
    (content as? DirectoryContent)?.setIDBits(operation) != nil
  }

  var hasUnopenedFiles: Bool { keptFiles?.unopened.isEmpty == false }

  /// The bytes of all files, or of all keys and values.
  var bytes: UInt64 { (content as? DirectoryContent)?.fileBytes ?? UInt64(tree.bytes) }

  func entry(_ path: [UInt8]) -> DirectoryEntry? { (content as? DirectoryContent)?.entry(path) }

  func record(of path: [UInt8]) -> DirectoryRecord? { entry(path)?.record }

  func contentIDs(of path: [UInt8]) -> [ContentID] { entry(path)?.contentIDs ?? [] }

  /// The content of a destination that does not exist.
  public static var nothing: ComparedContent { ComparedContent(DirectoryContent([]), files: 0) }

  public var index: LogIndex { content.index }
  public var tree: MerkleTree { content.tree }

  public func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    try content.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  public func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws
  {
    throw SyncLocalError(.sourceFailed, "content that is only compared has no values to send")
  }
}

/// What a comparison before a pull has found out about the files of a directory.
struct ExpectedChanges: Sendable {
  /// The files that the pull removes or replaces.
  var leaving: Set<[UInt8]>
  /// Those of them whose content the keyspace is known to have under no other path.
  var expendable: Set<[UInt8]>
}
