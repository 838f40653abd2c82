public import StreamDiffCore
import Synchronization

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

  func run(_ client: StreamDiffClient) async throws -> VerifyResult {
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
    let found = Differences(local, defersFiles: format == .archive && !exclusions.isEmpty, onFound: onFound)
    var options = SyncOptions.comparison(with: keyspace, kind: local.kind, ignoresExtraEntries: false)
    options.exclusionsThere = exclusions
    // A comparison that breaks off begins again.
    options.onCompare = { _ in found.begin() }
    options.onPlan = { _, operations in found.add(operations) }
    let report = try await local.push(to: client, options: options)
    let isUnfinished = options.meter.peer?.pushState.isUnfinished == true
    let deadlines = options.meter.peer?.deadlines?.count ?? 0
    try await judgeDeferredFiles(in: found, local, client)
    let root = report.outcome.position.content.root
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
  private func judgeDeferredFiles(in found: Differences, _ local: LocalSource, _ client: StreamDiffClient)
    async throws
  {
    guard case .directory(let source) = local else { return }
    var links = OutsideLinks(without: exclusions)
    try await client.forEachRecord(of: found.deferred, in: keyspace) { path, stored in
      links.add(path, stored: stored, local: source.record(of: path))
    }
    found.reportDeferred(except: links.equal)
  }

  private func localExclusions(_ opened: OpenedSource, _ kind: KeyspaceKind, _ client: StreamDiffClient)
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
private final class Differences: Sendable {
  typealias Difference = VerifyResult.Difference

  /// Limits the memory for `strays`: the others count as differences.
  private static let maximumStrays = 1 << 20

  private struct State {
    var listed: [Difference] = []
    var count = 0
    /// The path of the last difference: the pieces of a file follow its record and must not be listed again.
    var last: [UInt8] = []
    /// Files that differ only in setuid and setgid, which are not transferred.
    var rights: [[UInt8]: UInt16] = [:]
    /// Pieces in the keyspace that no file lists.
    var strays: [DigestRecord] = []
    var hasUncoveredKeys = false
    /// Files whose records differ, and which are not reported yet.
    var deferred: [[UInt8]] = []
  }

  private let local: LocalSource
  private var kind: KeyspaceKind { local.kind }
  private let defersFiles: Bool
  private let onFound: @Sendable ([Difference]) -> Void
  private let state = Mutex(State())

  /// - Parameter defersFiles: holds back the files that differ only in their records, until `reportDeferred`.
  init(_ local: LocalSource, defersFiles: Bool, onFound: @escaping @Sendable ([Difference]) -> Void) {
    self.local = local
    self.defersFiles = defersFiles
    self.onFound = onFound
  }

  var count: Int { state.withLock { $0.count } }
  /// Differences of deadlines are found after all others.
  var listed: [Difference] {
    let found = state.withLock { $0.listed }
    return local.carriesDeadlines ? found.sorted { KeyOrder.precedes($0.key, $1.key) } : found
  }
  var rights: [[UInt8]: UInt16] { state.withLock { $0.rights } }
  var strays: [DigestRecord] { state.withLock { $0.strays } }
  var hasUncoveredKeys: Bool { state.withLock { $0.hasUncoveredKeys } }

  var deferred: [[UInt8]] { state.withLock { $0.deferred } }

  func reportDeferred(except equal: Set<[UInt8]>) {
    state.withLock { state in
      let found = state.deferred.filter { !equal.contains($0) }.map { Difference(key: $0, kind: .differs) }
      if !equal.isEmpty { state.hasUncoveredKeys = true }
      state.count += found.count
      let all = (state.listed + found).sorted { KeyOrder.precedes($0.key, $1.key) }
      if !found.isEmpty { state.listed = Array(all.prefix(VerifyResult.maximumListed)) }
      onFound(found)
    }
  }

  /// Forgets everything, before another comparison.
  func begin() { state.withLock { $0 = State() } }

  func add(_ operations: [PlannedOperation]) {
    state.withLock { state in
      var found: [Difference] = []
      for operation in operations {
        guard local.covers(operation.key) else {
          state.hasUncoveredKeys = true
          continue
        }
        let name =
          kind == .plain ? operation.key : DirectoryKey.listed(DirectoryListing.path(of: operation.key))
        guard name != state.last || kind == .plain else { continue }
        if let rights = local.rights(operation) {
          state.rights[name] = rights
          continue
        }
        let isWhole = kind == .plain || DirectoryKey.isRecord(operation.key)
        if defersFiles, DirectoryKey.isFileRecord(operation.key), Self.how(operation) == .differs {
          state.deferred.append(name)
          continue
        }
        // A piece differs too.
        let wasDeferred = state.deferred.last == name
        if wasDeferred { state.deferred.removeLast() }
        // The record is the same, and lists only what both sides have.
        if !isWhole, !wasDeferred, operation.change == .delete,
          case .digest(let digest) = operation.expectation,
          state.strays.count < Self.maximumStrays
        {
          state.strays.append(DigestRecord(key: operation.key, digest: digest, valueBytes: 0))
          continue
        }
        state.last = name
        state.count += 1
        found.append(Difference(key: name, kind: isWhole ? Self.how(operation) : .differs))
      }
      state.listed += found.prefix(VerifyResult.maximumListed - state.listed.count)
      onFound(found)
    }
  }

  private static func how(_ operation: PlannedOperation) -> Difference.Kind {
    if operation.change == .delete { return .missing }
    return operation.expectation == .absent ? .extra : .differs
  }
}
