import StreamDiffCore

/// What a pull would change in DEST, found by the comparison that `verify` makes, or from the server's outline. Nothing is
/// written.
struct PullPlan: Differences {
  typealias Change = PullResult.Change

  /// How much a comparison finds out.
  private enum Detail {
    /// The entries of DEST that change. What DEST lacks may be much.
    case local
    /// Also the renames, which takes the short keys of all that DEST lacks.
    case renames
    /// Also the entries that DEST lacks, and the digests, which tell the changes that a pull does not make.
    case digests

    var compared: Comparison.Detail {
      switch self {
      case .local: .ownPaths
      case .renames: .paths
      case .digests: .digests
      }
    }
  }

  /// In key order.
  private(set) var changes: [Change] = []
  /// The entries of a directory that stay although the keyspace lacks them.
  private var kept: Set<[UInt8]> = []
  /// How many of those are files or links, and how many records, pages and pieces all have. The guard ignores them.
  private var keptCounts: (files: Int, records: Int) = (0, 0)
  /// The number and size of those that no result counts.
  private var usersFiles: (count: Int, bytes: UInt64) = (0, 0)
  /// What `measure` has found that the pull cannot write.
  private(set) var skipped: SkippedEntries = SkippedEntries()
  /// The files of the keyspace that DEST has too, and that its scan has left closed.
  private var unopened: [[UInt8]] = []
  /// Number of changes that add an entry to DEST.
  private var added = 0
  /// Whether the keyspace has a file or link that DEST lacks. Not known with `Detail.local`.
  private var bringsFiles: Bool = false
  /// Bytes of keys and values that only DEST has.
  private var extraBytes = 0
  private var round: DeletionGuard.Round
  /// Path of the last deleted record: the pieces that follow it are deleted with it.
  private var deletedPath: [UInt8]?
  /// The keyspace's index and content.
  private(set) var position = SyncPosition(index: .zero, content: .empty)
  private(set) var isEqual = false
  /// The server's hello to the comparison, or to the call that brought the outline or the patches.
  private(set) var server: Hello?
  private var finder: RenameFinder?
  /// `nil` if the comparison did not look for renames.
  private var renames: Renames?

  private let before: ComparedContent
  private let exclusions: Exclusions
  private let kind: KeyspaceKind
  private let detail: Detail

  /// Compares what DEST holds with a keyspace.
  ///
  /// - Parameter isComplete: also find what DEST lacks. Otherwise a second comparison does so only if renames matter:
  ///   for the guard, or because the files that the pull replaces are too large to keep until its end.
  static func find(
    for before: ComparedContent, of kind: KeyspaceKind, in keyspace: KeyspaceName,
    without exclusions: Exclusions, isComplete: Bool, isGuarded: Bool, from client: any PullClient,
    _ handshake: Handshake
  ) async throws -> PullPlan {
    let least: Detail = before.hasUnopenedFiles ? .renames : .local
    let plan = try await compare(
      before, kind, keyspace, exclusions, isComplete ? .digests : least, client, handshake)
    guard plan.detail == .local, plan.needsRenames(isGuarded: isGuarded) else { return plan }
    return try await compare(before, kind, keyspace, exclusions, .renames, client, handshake)
  }

  private static func compare(
    _ before: ComparedContent, _ kind: KeyspaceKind, _ keyspace: KeyspaceName, _ exclusions: Exclusions,
    _ detail: Detail, _ client: any PullClient, _ handshake: Handshake
  ) async throws -> PullPlan {
    let empty = PullPlan(before, kind, exclusions, detail)
    var question = Comparison(keyspace: keyspace, kind: kind, detail: detail.compared)
    question.handshake = handshake
    question.exclusionsThere = exclusions
    let found = try await client.compare(before, question, into: empty)
    var plan = found.differences
    plan.position = found.position
    plan.server = found.receiver
    if case .equal = found.outcome { plan.isEqual = true }
    try plan.findRenames()
    return plan
  }

  private init(_ before: ComparedContent, _ kind: KeyspaceKind, _ exclusions: Exclusions, _ detail: Detail) {
    (self.before, self.kind, self.exclusions) = (before, kind, exclusions)
    round = DeletionGuard.Round(isDirectory: kind == .directory)
    self.detail = detail
    finder = kind == .directory && detail != .local ? RenameFinder(deletingSide: .local) : nil
  }

  /// Begins a plan that `add` and `finishOutline` complete.
  init(outlining before: ComparedContent, of kind: KeyspaceKind, towards server: Hello, root: Digest) {
    self.init(before, kind, .none, .renames)
    self.server = server
    position.content = KeyspacePosition(
      root: root, entries: Int(clamping: server.entries), bytes: Int(clamping: server.bytes))
  }

  /// Takes the next changes of an outline.
  mutating func add(_ outline: [ChangeOutline.Change]) throws {
    for change in outline {
      guard change.action != .add else {
        add([PlannedOperation(key: change.key, change: .delete, expectation: .any)])
        continue
      }
      let record = DirectoryKey.isRecord(change.key) ? before.record(of: Array(change.key.dropLast())) : nil
      guard kind == .plain || record != nil, changes.count < before.tree.count else {
        throw SyncProtocolError(
          .protocolViolation, "the server would change \(printable(change.key)), which does not exist here")
      }
      let bytes = kind == .directory ? record?.encode().count ?? 0 : 0
      let expectation: Expectation = change.action == .delete ? .absent : .any
      add([PlannedOperation(key: change.key, change: .put(valueBytes: bytes), expectation: expectation)])
      if change.action == .delete, kind == .directory, deletedPath != nil {
        try countContent(ofRecord: change.key)
      }
    }
  }

  /// Counts the pages and pieces of a deleted file.
  private mutating func countContent(ofRecord key: [UInt8]) throws {
    var start: [UInt8]? = key + [0]
    while let lower = start {
      var page: [DigestRecord] = []
      try before.readRecords(
        from: lower, to: key.dropLast() + [1], limit: SyncLimits.recordsPerRead, into: &page)
      for record in page { round.delete(record.key, isFile: false) }
      start = page.count < SyncLimits.recordsPerRead ? nil : page.last.map { $0.key + [0] }
    }
  }

  mutating func finishOutline(isGuarded: Bool) throws {
    if needsRenames(isGuarded: isGuarded) { try findRenames() }
  }

  private func needsRenames(isGuarded: Bool) -> Bool {
    guard kind == .directory else { return false }
    let replacesMuch = before.countedEntries > 1 && replacedBytes > SessionLimits.unsyncedFiles.bytes
    return replacesMuch || isGuarded && isRefused
  }

  private mutating func findRenames() throws {
    renames = try finder.take()?.find(in: before)
    guard let renames else { return }
    round.plan.excuse(renames)
    if isRefused { round.note = renames.unrelated.namesakes.first.map(renames.unrelated.note) }
  }

  private var replacedBytes: UInt64 {
    changes.reduce(0) { $0 + ($1.isDeletion ? 0 : before.record(of: $1.path)?.size ?? 0) }
  }

  var expectedChanges: ExpectedChanges {
    // A kept file can still supply its content to a new name.
    let leaving = kept.union(changes.lazy.map(\.path))
    guard let renames, renames.isComplete else { return ExpectedChanges(leaving: leaving, expendable: []) }
    return ExpectedChanges(leaving: leaving, expendable: leaving.subtracting(renames.sharedFiles))
  }

  /// - Parameter operations: these would make the keyspace equal to DEST; a pull does the reverse.
  mutating func add(_ operations: [PlannedOperation]) {
    finder?.add(operations)
    for operation in operations {
      let isExtra = operation.change != .delete && operation.expectation == .absent
      guard let path = kind == .plain ? operation.key : DirectoryListing.path(ofRecord: operation.key) else {
        if isExtra, let deletedPath, DirectoryListing.path(of: operation.key) == deletedPath {
          round.delete(operation.key, isFile: false)
        }
        continue
      }
      if before.differsOnlyInSetIDBits(operation) { continue }
      let isCounted = kind == .plain || path.last != UInt8(ascii: "/")
      if isExtra, before.keptFiles?.keeps(path) == true {
        keep(path, isFile: isCounted)
        continue
      }
      if isExtra {
        deletedPath = path
        extraBytes += operation.bytes
        round.delete(operation.key, isFile: isCounted)
      }
      if isCounted, operation.change == .delete { bringsFiles = true }
      if before.keptFiles?.unopened.contains(path) == true { unopened.append(path) }
      guard isCounted, detail != .renames || operation.change != .delete else { continue }
      changes.append(Change(path: path, isDeletion: isExtra))
      if operation.change == .delete { added += 1 }
    }
  }

  private mutating func keep(_ path: [UInt8], isFile: Bool) {
    deletedPath = nil
    guard kept.insert(path).inserted else { return }
    if isFile { keptCounts.files += 1 }
    guard let entry = before.entry(path) else { return }
    keptCounts.records += entry.recordCount
    guard before.keptFiles?.isUsersFile(entry) == true else { return }
    usersFiles.count += 1
    usersFiles.bytes += entry.file?.size ?? 0
  }

  var keptSummary: KeptSummary {
    before.keptFiles?.summary(keeping: Array(kept)) { _ in true } ?? KeptSummary()
  }

  /// - Throws: if the pull must scan DEST again, to read more of it.
  func checkScan() throws { try before.keptFiles?.open(unopened) }

  /// Why a pull into a directory without a record must not begin.
  func refusalOfForeignFiles(in keyspace: KeyspaceName, from client: any PullClient) async throws
    -> ClientFailure?
  {
    guard let files = before.keptFiles, files.needsConsent else { return nil }
    var paths: [[UInt8]] = []
    let candidates = changes.filter { !$0.isDeletion && files.isForeign($0.path) }.map(\.path)
    try await client.forEachRecord(of: candidates, in: keyspace) { path, record in
      if before.record(of: path)?.content != record.content { paths.append(path) }
    }
    guard !paths.isEmpty else { return nil }
    let heading =
      "nothing was changed, because these files differ from the keyspace's, and no record says that a pull wrote them. "
      + "--replace overwrites them, --exclude keeps them, and --delete also removes all files that the keyspace lacks:"
    let lines = PathListing.lines(for: paths.inKeyOrder())
    return ClientFailure(.refused, ([heading] + lines).joined(separator: "\n  "))
  }

  /// Why a pull would skip an entry of the keyspace.
  private func obstacle(to record: DirectoryRecord, at path: [UInt8]) -> String? {
    if let reason = before.keptFiles?.obstacle(to: record, at: path, holding: before.entry(path)) {
      return reason
    }
    guard !kept.isEmpty || before.hasUnopenedFiles else { return nil }
    if kept.contains(path + [UInt8(ascii: "/")]) { return WritableTree.Obstacle.directory.reason }
    let isBelowFile = BytePath(path).parents.map { Array($0.dropLast()) }.contains {
      kept.contains($0) || before.keptFiles?.unopened.contains($0) == true
    }
    return isBelowFile ? "its directory is skipped" : nil
  }

  /// Removes the deletions of lines from the plan, for `--no-delete`.
  mutating func keepOthers() { changes.removeAll(where: \.isDeletion) }

  /// Finds the bytes of files, or of keys and values, that DEST would hold. For a directory it reads the records that differ,
  /// and drops the changes that concern only attributes which the pull does not restore.
  mutating func measure(_ rules: PullRules, in keyspace: KeyspaceName, from client: any PullClient)
    async throws -> UInt64
  {
    guard kind == .directory else {
      return UInt64(position.content.bytes) + UInt64(rules.keepsOthers ? extraBytes : 0)
    }
    let before = before
    var bytes = changes.reduce(before.bytes - usersFiles.bytes) {
      $0 - (before.record(of: $1.path)?.size ?? 0)
    }
    var unchanged: Set<[UInt8]> = []
    var links = OutsideLinks(without: exclusions)
    var obstacles: [[UInt8]: String] = [:]
    let plan = self
    try await client.forEachRecord(of: changes.filter { !$0.isDeletion }.map(\.path), in: keyspace) {
      path, record in
      if let reason = plan.obstacle(to: record, at: path) {
        obstacles[path] = reason
        bytes &+= before.record(of: path)?.size ?? 0
        return
      }
      bytes &+= record.size
      let old = before.record(of: path)?.restorable(withPrivileges: rules.restoresPrivileged)
      let new = record.restorable(withPrivileges: rules.restoresPrivileged)
      if old == new { unchanged.insert(path) }
      links.add(path, stored: new, local: old)
    }
    unchanged.formUnion(links.equal)
    for change in changes {
      guard let reason = obstacles[change.path] else { continue }
      skipped.add(change.path, reason)
      if before.entry(change.path) == nil { added -= 1 }
    }
    for path in before.keptFiles?.closedDirectories ?? [] {
      skipped.add(path, "a dry run cannot read it, and --delete may remove what it holds")
    }
    let isShared = { [kept] (path: [UInt8]) in before.entry(path) != nil && !kept.contains(path) }
    for unit in before.keptFiles?.databasesWithStrayLogs(keeping: kept, in: isShared) ?? [] {
      if let reason = before.keptFiles?.reasonToKeep(unit) { skipped.add(unit.path, reason) }
    }
    changes.removeAll { unchanged.contains($0.path) || obstacles[$0.path] != nil }
    return bytes
  }

  /// Whether the pull replaces and deletes no file. The outline of a plain keyspace does not tell.
  var onlyAddsFiles: Bool { kind == .directory && changes.count == added }

  var deleted: Int { changes.count(where: \.isDeletion) }

  /// How many of the deleted files are known to get a new name.
  var renamed: Int { min(deleted, renames?.moves.count ?? 0) }

  /// Number of files and links, or lines, in DEST after the pull.
  var entries: Int { before.countedEntries - usersFiles.count + added - deleted }

  /// Whether the keyspace has any file or link. Known if the guard refuses the plan.
  var leavesFiles: Bool { bringsFiles || deleted < before.countedEntries }

  var target: ChangePlan.Target { ChangePlan.Target(position.content.root, within: server?.completeRoot) }

  var change: ChangePlan {
    var change = round.plan
    change.target = target
    change.isTargetEmpty = position.content.entries == 0
    change.heldFiles = before.countedEntries - keptCounts.files
    change.heldRecords = before.tree.count - keptCounts.records
    return change
  }

  private var isRefused: Bool { (try? judge(after: nil)) == nil }

  /// - Throws: `SyncLocalError` if the pull would delete too much.
  func judge(after earlier: Clearance?) throws(SyncLocalError) -> Clearance {
    for change in changes where change.isDeletion {
      guard let nested = DeploymentLayout.nested(losing: change.path, in: before) else { continue }
      throw SyncLocalError(
        .tooManyDeletions(count: deleted, of: before.countedEntries),
        "\(printable(nested)) holds the trees and data of `deploy`, and this would delete them: "
          + "--exclude it; nothing has been changed")
    }
    do { return try Clearance(judging: change, after: earlier) } catch {
      throw round.explaining(SyncLocalError(error))
    }
  }
}
