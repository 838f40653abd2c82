public import StreamDiffCore

/// The result of comparing a directory or a file of NDJSON with a keyspace.
public struct VerifyResult: Sendable {
  public struct Difference: Hashable, Sendable {
    public enum Kind: String, Sendable {
      case differs
      /// Only the keyspace has the entry.
      case missing
      /// Only the local path has the entry.
      case extra
    }

    /// A file's path, or a line's key.
    public let key: [UInt8]
    public let kind: Kind
  }

  public static let maximumListed = 10_000

  public let isEqual: Bool
  /// The first `maximumListed` differences, in key order.
  public let differences: [Difference]
  public let differenceCount: Int
  /// The number of local files and links, or lines.
  public let entries: Int
  public let root: Digest
  public let localRoot: Digest
  /// Whether a directory push was running or had been interrupted, so that the keyspace may mix two versions.
  public let hasUnfinishedPush: Bool
  package internal(set) var unsupported = UnsupportedKeys()
  /// Whether the entries are the files and links of a directory.
  package internal(set) var countsFiles = false
  /// How many keys of the keyspace have deadlines that were not compared, because the location holds none.
  public internal(set) var deadlinesNotCarried = 0
}

/// Reads every byte of a location and compares it with a keyspace. It writes nothing on either side.
struct Verification {
  let location: TransferLocation
  let keyspace: KeyspaceName
  let format: SourceFormat
  let exclusions: Exclusions
  /// What the scan of `location` leaves out; at least `exclusions`.
  let exclusionsHere: Exclusions
  let links: CopiedLinks?
  let observer: any TransferObserver
  let onFound: @Sendable ([VerifyResult.Difference]) -> Void

  func run(_ client: any PullClient) async throws -> VerifyResult {
    let kind = try await client.kind(of: keyspace)
    if case .external(let database) = location { try database.check(kind, of: keyspace) }
    var format = format
    let fileName = kind == .directory && format == .file ? try await client.onlyFile(in: keyspace) : nil
    let opened = try await OpenedSource.open(location, as: format, fileName: fileName, copying: links)
    if kind == .directory, format == .automatic, case .tree = opened, try await client.isArchive(keyspace) {
      format = .archive
    }
    let local = try await LocalSource.scan(
      opened, keyspace: keyspace, as: format, excluding: try await localExclusions(opened, kind, client),
      isComplete: true, observer: observer)
    local.warnOfOmissions(observer)
    let empty = FoundDifferences(
      local, defersFiles: format == .archive && !exclusions.isEmpty, onFound: onFound)
    var question = Comparison(keyspace: keyspace, kind: local.kind, detail: .digests)
    question.exclusionsThere = exclusions
    let result = try await local.compare(with: client, question, into: empty)
    let isUnfinished = result.receiver?.pushState.isUnfinished == true
    let deadlines = result.receiver?.deadlines?.count ?? 0
    var found = result.differences
    try await judgeDeferredFiles(in: &found, local, client)
    let root = result.position.content.root
    if isUnfinished { observer.warn(PushState.warning(about: keyspace)) }
    observer.warn(ofStrays: found.strays.count)
    let notCarried = local.carriesDeadlines ? 0 : deadlines
    if notCarried > 0 { observer.warn(DeadlineNotice.comparison(with: location, of: keyspace)) }
    // Only equal roots prove equal content. The list decides only if the keyspace has keys that are not compared, or if
    // keys expire: roots cover the due ones, and no deadlines.
    let isEqual =
      found.hasUncoveredKeys || deadlines > 0 || local.content.deadlines != nil
      ? found.count == 0 : root == local.root(withRights: found.rights, strays: found.strays)
    return VerifyResult(
      isEqual: isEqual, differences: found.listed, differenceCount: found.count, entries: local.entries,
      root: root, localRoot: local.tree.root, hasUnfinishedPush: isUnfinished,
      unsupported: local.unsupported, countsFiles: local.kind == .directory, deadlinesNotCarried: notCarried)
  }

  /// The record of a hard link names the first path of its inode. If that path is left out, no local record can name it.
  private func judgeDeferredFiles(
    in found: inout FoundDifferences, _ local: LocalSource, _ client: any PullClient
  )
    async throws
  {
    guard case .directory(let source) = local else { return }
    var links = OutsideLinks(without: exclusions)
    try await client.forEachRecord(of: found.deferred, in: keyspace) { path, stored in
      links.add(path, stored: stored, local: source.record(of: path))
    }
    found.reportDeferred(except: links.equal)
  }

  private func localExclusions(_ opened: OpenedSource, _ kind: KeyspaceKind, _ client: any PullClient)
    async throws -> Exclusions
  {
    let exclusions = exclusionsHere
    if exclusions.selection != nil, kind != .directory {
      throw ClientFailure(.refused, Exclusions.pathsNeedDirectory)
    }
    if format == .file, !exclusions.isEmpty {
      throw ClientFailure(.refused, "--exclude and --path have no meaning with --file")
    }
    guard case .tree(let tree) = opened, tree.file == nil, kind == .directory else { return exclusions }
    try exclusions.checkForDirectory()
    guard exclusions.selection == nil, try await LostAndFound.isLocal(to: tree.path, keyspace, client) else {
      return exclusions
    }
    return exclusions.sparingLostAndFound
  }
}

/// Collects the differences, and reports them as they are found.
private struct FoundDifferences: Differences {
  typealias Difference = VerifyResult.Difference

  /// Limits the memory for `strays`: the others count as differences.
  private static let maximumStrays = 1 << 20

  private(set) var count = 0
  /// Files that differ only in setuid and setgid, which are not transferred.
  private(set) var rights: [[UInt8]: UInt16] = [:]
  /// Pieces in the keyspace that no file lists.
  private(set) var strays: [DigestRecord] = []
  private(set) var hasUncoveredKeys = false
  /// Files whose records differ, and which are not reported yet.
  private(set) var deferred: [[UInt8]] = []
  private var first: [Difference] = []
  /// The path of the last difference: the pieces of a file follow its record and must not be listed again.
  private var last: [UInt8] = []

  private let local: LocalSource
  private var kind: KeyspaceKind { local.kind }
  private let defersFiles: Bool
  private let onFound: @Sendable ([Difference]) -> Void

  /// - Parameter defersFiles: holds back the files that differ only in their records, until `reportDeferred`.
  init(_ local: LocalSource, defersFiles: Bool, onFound: @escaping @Sendable ([Difference]) -> Void) {
    self.local = local
    self.defersFiles = defersFiles
    self.onFound = onFound
  }

  /// Differences of deadlines are found after all others.
  var listed: [Difference] {
    local.carriesDeadlines ? first.inKeyOrder(by: \.key) : first
  }

  mutating func reportDeferred(except equal: Set<[UInt8]>) {
    let found = deferred.filter { !equal.contains($0) }.map { Difference(key: $0, kind: .differs) }
    if !equal.isEmpty { hasUncoveredKeys = true }
    count += found.count
    let all = (first + found).inKeyOrder(by: \.key)
    if !found.isEmpty { first = Array(all.prefix(VerifyResult.maximumListed)) }
    onFound(found)
  }

  mutating func add(_ operations: [PlannedOperation]) {
    var found: [Difference] = []
    for operation in operations {
      guard local.covers(operation.key) else {
        hasUncoveredKeys = true
        continue
      }
      let name =
        kind == .plain ? operation.key : DirectoryKey.listed(DirectoryListing.path(of: operation.key))
      guard name != last || kind == .plain else { continue }
      if let bits = local.rights(operation) {
        rights[name] = bits
        continue
      }
      let isWhole = kind == .plain || DirectoryKey.isRecord(operation.key)
      if defersFiles, DirectoryKey.isFileRecord(operation.key), Self.how(operation) == .differs {
        deferred.append(name)
        continue
      }
      // A piece differs too.
      let wasDeferred = deferred.last == name
      if wasDeferred { deferred.removeLast() }
      // The record is the same, and lists only what both sides have.
      if !isWhole, !wasDeferred, operation.change == .delete,
        case .digest(let digest) = operation.expectation,
        strays.count < Self.maximumStrays
      {
        strays.append(DigestRecord(key: operation.key, digest: digest, valueBytes: 0))
        continue
      }
      last = name
      count += 1
      found.append(Difference(key: name, kind: isWhole ? Self.how(operation) : .differs))
    }
    first += found.prefix(VerifyResult.maximumListed - first.count)
    onFound(found)
  }

  private static func how(_ operation: PlannedOperation) -> Difference.Kind {
    if operation.change == .delete { return .missing }
    return operation.expectation == .absent ? .extra : .differs
  }
}
