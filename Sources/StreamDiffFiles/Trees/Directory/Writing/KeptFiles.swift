import StreamDiffCore

/// Decides which entries of a directory a pull neither deletes nor replaces.
///
/// Any file may be the only copy, unless the pull's record lists it with its present content. So by default:
///
///     the file                                     if the keyspace lacks it    if the keyspace has other content
///     a pull has written it                        is deleted                  is replaced
///     a pull has found it equal to the keyspace's  stays                       is replaced
///     was edited since, or cannot be read          stays                       stays, except under a follower
///     the record lacks it                          stays                       stays
///
/// The files of a `DatabaseUnit` stay if one of them does, and no follower undoes their edits.
struct KeptFiles: Sendable {
  typealias Origin = RecordedFiles.Origin

  static let busyReason: String = "another process keeps writing to it; --exclude leaves it out"
  static let fileInTheWay: String = "a file that stays has this name"
  private static let remedy: String = "move it away, or let --replace overwrite all such files"

  /// Whether the record lists all that earlier pulls have written.
  let isRecorded: Bool
  /// The files that the scan has left closed. See `ReadScope`.
  let unopened: Set<[UInt8]>

  private let rules: PullRules
  private let scanned: DirectoryContent
  private let excluded: ExcludedPaths
  private let openTree: @Sendable () -> RootedDirectory
  /// Entries that the scan has not read, including `unopened`. The pull never finds them among the extra ones.
  private let unread: Set<[UInt8]>
  /// Those of them that another process kept writing. It would lose its writes if they were replaced.
  private let busy: Set<[UInt8]>
  /// `nil` if all scanned entries count as pulled.
  private let recorded: RecordedFiles?
  /// The scanned entries that are neither `.pulled` nor `.adopted`, in key order.
  private var irregular: [(entry: DirectoryEntry, origin: Origin)] = []
  private var hasAdopted: Bool = false
  /// The directories above something that is not a pull's own.
  private var occupied: Set<[UInt8]> = []

  /// Blocks.
  init(
    _ scan: DirectoryScan, _ rules: PullRules, _ record: PullRecord?,
    openTree: @escaping @Sendable () -> RootedDirectory
  ) {
    self.rules = rules
    self.openTree = openTree
    scanned = scan.content
    excluded = scan.excluded
    unopened = Set(scan.unopened)
    unread = unopened.union(scan.unread.map(\.path))
    busy = Set(scan.unread.filter { $0.error.code == .changed }.map(\.path))
    let isIntact = record?.root == scanned.tree.root && scan.unread.isEmpty && scanned.files > 0
    recorded = rules.records == nil || isIntact ? nil : record?.read() ?? RecordedFiles(decoding: [])
    isRecorded = recorded?.covers(rules.exclusions.selection) ?? true
    for path in scan.skipped + unread { occupyDirectories(above: path) }
    guard let recorded else { return }
    for entry in scanned.entries {
      let origin = recorded.origin(of: entry)
      if origin == .adopted {
        hasAdopted = true
      } else if origin != .pulled {
        irregular.append((entry, origin))
      }
      if !origin.isPullsOwn { occupyDirectories(above: entry.path) }
    }
  }

  private mutating func occupyDirectories(above path: [UInt8]) {
    var directory = BytePath(path).parent
    while occupied.insert(directory).inserted { directory = BytePath(directory).parent }
  }

  /// - Parameter present: what the path holds, if the pull may have written it since the scan.
  private func origin(of path: [UInt8], holding present: DirectoryEntry? = nil) -> Origin {
    if present == nil, unread.contains(path) { return recorded?.knows(path) == true ? .edited : .foreign }
    guard let recorded, hasAdopted || !irregular.isEmpty, let entry = scanned.entry(path),
      present?.hasSameContent(as: entry) != false
    else { return .pulled }
    return recorded.origin(of: entry)
  }

  /// Whether the record does not list a path that the scan has found, readable or not.
  func isForeign(_ path: [UInt8]) -> Bool { rules.keepsForeignFiles && origin(of: path) == .foreign }

  /// Whether later scans leave this entry closed if it stays. No result counts such a file, so that two results agree.
  func isUsersFile(_ entry: DirectoryEntry) -> Bool {
    rules.keepsForeignFiles && entry.kind == .file && !origin(of: entry.path, holding: entry).isPullsOwn
  }

  func isUnread(_ path: [UInt8]) -> Bool { unread.contains(path) }

  /// The directories that a dry run cannot list, although the pull would make them readable and delete what they hold.
  var closedDirectories: [[UInt8]] { rules.deletesOtherFiles ? unread.filter(DirectoryKey.isDirectory) : [] }

  /// Has the next scan read these files, which the keyspace has too.
  /// - Throws: unless there are none. The pull then begins again.
  func open(_ wanted: [[UInt8]]) throws(ClientFailure) {
    guard !wanted.isEmpty else { return }
    rules.records?.memory.scope.widen(by: wanted)
    rules.cache.watched?.distrust(Set(wanted))
    throw ClientFailure(.refused, "the pull has not read \(printable(wanted[0]))")
  }

  // MARK: Deletions

  /// Whether the scanned entry at `path` stays if the keyspace lacks it. Blocks.
  func keeps(_ path: [UInt8], holding present: DirectoryEntry? = nil) -> Bool {
    if keepsAlone(path, holding: present) { return true }
    guard rules.records != nil, let unit = database(including: path, size: scanned.entry(path)?.file?.size)
    else {
      return false
    }
    return unit.files.contains { rules.exclusions.contains($0) || keepsAlone($0, holding: nil) }
      || rules.keepsForeignFiles && reasonToKeep(unit) != nil
  }

  private func keepsAlone(_ path: [UInt8], holding present: DirectoryEntry?) -> Bool {
    if path.isEmpty || rules.keepsOthers || excluded.hasPath(below: path) || rules.inputs.contains(path) {
      return true
    }
    guard rules.keepsForeignFiles else { return false }
    return occupied.contains(path) || !origin(of: path, holding: present).isPullsOwn
  }

  /// The entries that the last pull did not find in the keyspace.
  var additions: [DirectoryEntry] {
    guard isRecorded else { return [] }
    return irregular.filter { $0.origin == .foreign || $0.origin == .leftover }.map(\.entry)
  }

  /// - Parameter paths: those that the keyspace lacks, and that the scan has read.
  /// - Parameter isExtra: whether the keyspace lacks a path that the scan has not read.
  func summary(keeping paths: [[UInt8]], isExtra: ([UInt8]) -> Bool) -> KeptSummary {
    let files = (paths + unread.filter { rules.keepsForeignFiles && isExtra($0) }).filter {
      !DirectoryKey.isDirectory($0)
    }
    guard !isRecorded, !rules.keepsOthers else { return KeptSummary(count: files.count) }
    return KeptSummary(
      count: files.count, unknown: files.filter(isForeign).inKeyOrder())
  }

  // MARK: Replacements

  /// Whether the pull must change nothing if it meets a foreign file. The directory may then be the wrong one.
  var needsConsent: Bool { !isRecorded && !rules.follows && rules.keepsEdits && rules.singleFile == nil }

  /// Blocks.
  /// - Parameter present: what the path holds now.
  /// - Returns: why the keyspace's entry must not take the place of a file; `nil` if it may.
  func obstacle(
    to record: DirectoryRecord, at path: [UInt8], holding present: @autoclosure () -> DirectoryEntry?
  ) -> String? {
    if busy.contains(path) { return Self.busyReason }
    if DirectoryKey.isDirectory(path) {
      let file = Array(path.dropLast())
      if excluded.contains(file) { return "an excluded file has this name" }
      let keepsUnread = rules.keepsOthers || rules.keepsForeignFiles
      return busy.contains(file) || keepsUnread && unread.contains(file) ? Self.fileInTheWay : nil
    }
    guard rules.records != nil, !scanned.entries.isEmpty || !unread.isEmpty else { return nil }
    let present = present()
    if present?.record.content == record.content { return nil }
    if let unit = database(including: path, size: record.size) { return reasonToKeep(unit) }
    // Who names a single file asks for its replacement.
    guard rules.keepsEdits, rules.singleFile == nil else { return nil }
    let isHidden =
      present == nil && !unread.isEmpty && BytePath(path).parents.contains(where: unread.contains)
    switch isHidden ? .edited : origin(of: path, holding: present) {
    case .foreign: return "no pull wrote the file that has this name; \(Self.remedy)"
    case .edited where !rules.follows:
      return
        "\(present == nil ? "it cannot be read, so it may have been" : "it was") edited since the last pull; \(Self.remedy)"
    default: return nil
    }
  }

  // MARK: Databases

  private func database(including path: [UInt8], size: UInt64?) -> DatabaseUnit? {
    DatabaseUnit.mayInclude(path, size: size) ? DatabaseUnit(including: path, in: openTree()) : nil
  }

  /// - Returns: `nil` if the pull may replace the whole unit, as far as the scan tells.
  func reasonToKeep(_ unit: DatabaseUnit) -> String? {
    if unit.isInUse {
      return "another process has this SQLite database open; stop that process, and pull again"
    }
    if let file = unit.files.first(where: { rules.exclusions.contains($0) }) {
      return
        "\(printable(file)) belongs to the same SQLite database, and is excluded; exclude all of its files, or none"
    }
    let isEdited =
      rules.singleFile == nil
      ? unit.files.contains { [.edited, .foreign].contains(origin(of: $0)) }
      : !unit.logs.isEmpty || origin(of: unit.path) == .edited
    guard isEdited, rules.keepsEdits else { return nil }
    return
      "this SQLite database or its log has changes that no pull wrote; move them away together, or let --replace discard them"
  }

  /// The databases that the keyspace has, and beside which only the destination has a log with data. Blocks.
  /// - Parameters:
  ///   - kept: the scanned paths that stay although the keyspace lacks them.
  ///   - isShared: whether the keyspace has a path.
  func databasesWithStrayLogs(keeping kept: some Sequence<[UInt8]>, in isShared: ([UInt8]) -> Bool)
    -> [DatabaseUnit]
  {
    guard !rules.cache.isOfDeployment else { return [] }
    let databases =
      rules.singleFile.map { [$0] } ?? (Array(kept) + unread + excluded.paths).compactMap(SQLiteUnit.database)
    return Set(databases).filter(isShared).compactMap { DatabaseUnit(including: $0, in: openTree()) }.filter {
      !$0.logs.allSatisfy(isShared)
    }
  }

  // MARK: The record

  /// Ends the record of a pull.
  /// - Parameters:
  ///   - shared: the entries that the directory now shares with the keyspace.
  ///   - kept: its other entries.
  ///   - isSettled: whether the user has said what to do with the files that the record lacks, or need not.
  func finish(
    _ record: PullRecord, shared: DirectoryContent, kept: [[UInt8]: DirectoryEntry], skipped: SkippedEntries,
    isSettled: Bool
  ) {
    var changes: [RecordedFiles.Change] = []
    var hasAdopted = hasAdopted
    for path in record.touched + irregular.map(\.entry.path) {
      if let entry = shared.entry(path) {
        let isWritten = path.isEmpty || origin(of: path, holding: entry).isPullsOwn
        changes.append(.recording(entry, as: isWritten ? .pulled : .adopted))
        if !isWritten { hasAdopted = true }
      } else if let entry = kept[path], origin(of: path, holding: entry).isPullsOwn {
        changes.append(.recording(entry, as: skipped.contains(path) ? .pulled : .leftover))
      } else if !skipped.contains(path) {
        changes.append(.forgetting(path))
      }
    }
    if let recorded {
      if isSettled { changes += (rules.exclusions.selection?.paths ?? [[]]).map { .covering($0[...]) } }
      // Hashes do not tell whether a path is gone or only left out of the scan.
      if excluded.paths.isEmpty, unread.count == unopened.count, rules.exclusions.selection == nil {
        let unknown = irregular.count { !recorded.knows($0.entry.path) }
        let present = [scanned.entries, shared.entries].joined().lazy.map(\.path)
        changes = recorded.forgettingAll(but: present, known: scanned.entries.count - unknown) + changes
      }
      changes = (changes + [.endOfPull]).filter { !recorded.includes($0) }
    }
    record.finish(with: changes, root: hasAdopted || !isSettled ? nil : shared.tree.root)
  }
}
