import StreamDiffCore

/// Decides which entries of a directory a pull neither deletes nor replaces.
///
/// By default, a pull deletes and replaces only what its record lists with the present content, because any other file may be
/// the only copy. Two kinds of pull replace more. A follower, which nobody watches, undoes edits of the keyspace's files. And
/// while no record exists, both a follower and `--no-delete` take the directory for an older copy.
///
/// Even those replace nothing if the keyspace lacks over half of the files and has none of the others with the same
/// content, because that suggests a mistaken destination.
struct KeptFiles: Sendable {
  typealias Origin = RecordedFiles.Origin

  static let busyReason: String = "another process keeps writing to it; --exclude leaves it out"
  static let fileInTheWay: String = "a file that stays has this name"
  private static let foreignReason: String =
    "a file that no pull wrote has this name; move it away, or let --delete remove all such files"
  private static let editedReason: String =
    "it was edited since the last pull; move it away, or let --delete undo all edits and remove all files that no pull wrote"
  private static let unrecordedReason: String =
    "it has other content, and no record says that a pull wrote it; move it away, or let --no-delete replace all such files. "
    + "--delete also removes those that the keyspace lacks"

  /// Whether the record lists all that earlier pulls have written.
  let isRecorded: Bool
  /// Whether a file that the record does not list stays although the keyspace has another of its name.
  private var protectsForeignFiles: Bool

  private let rules: PullRules
  private let scanned: DirectoryContent
  private let excluded: ExcludedPaths
  /// Entries that the scan could not read. The pull never finds them among the extra ones.
  private let unread: Set<[UInt8]>
  /// Those of them that another process kept writing. It would lose its writes if they were replaced.
  private let busy: Set<[UInt8]>
  /// `nil` if all entries count as pulled.
  private let recorded: RecordedFiles?
  /// The scanned entries whose origin is not `.pulled`, in key order.
  private var irregular: [(entry: DirectoryEntry, origin: Origin)] = []
  /// The directories above something that is not a pull's own.
  private var occupied: Set<[UInt8]> = []

  /// Blocks.
  init(_ scan: DirectoryScan, _ rules: PullRules, _ record: PullRecord?) {
    self.rules = rules
    scanned = scan.content
    excluded = scan.excluded
    unread = Set(scan.unread.map(\.path))
    busy = Set(scan.unread.filter { $0.error.code == .changed }.map(\.path))
    let isIntact = record?.root == scanned.tree.root && unread.isEmpty && scanned.files > 0
    recorded = rules.records == nil || isIntact ? nil : record?.read() ?? RecordedFiles(decoding: [])
    isRecorded = recorded?.covers(rules.exclusions.selection) ?? true
    protectsForeignFiles = isRecorded && rules.keepsForeignFiles
    for path in scan.skipped + unread { occupyDirectories(above: path) }
    guard let recorded else { return }
    for entry in scanned.entries {
      let origin = recorded.origin(of: entry)
      if origin != .pulled { irregular.append((entry, origin)) }
      if !origin.isPullsOwn { occupyDirectories(above: entry.path) }
    }
  }

  private mutating func occupyDirectories(above path: [UInt8]) {
    var directory = BytePath(path).parent
    while occupied.insert(directory).inserted { directory = BytePath(directory).parent }
  }

  // MARK: Deletions

  /// Whether the scanned entry at `path` stays if the keyspace lacks it.
  func keeps(_ path: [UInt8]) -> Bool { keeps(path, holding: nil) }

  /// - Parameter present: what the path holds, if the pull may have written it since the scan.
  func keeps(_ path: [UInt8], holding present: DirectoryEntry?) -> Bool {
    if path.isEmpty || rules.keepsOthers || excluded.hasPath(below: path) || rules.inputs.contains(path) {
      return true
    }
    guard rules.keepsForeignFiles else { return false }
    return occupied.contains(path) || !origin(of: path, holding: present).isPullsOwn
  }

  private func origin(of path: [UInt8], holding present: DirectoryEntry?) -> Origin {
    guard let recorded, !irregular.isEmpty, let entry = scanned.entry(path),
      present?.hasSameContent(as: entry) != false
    else { return .pulled }
    return recorded.origin(of: entry)
  }

  /// Whether the record does not list a path that the scan has found, readable or not.
  func isForeign(_ path: [UInt8]) -> Bool {
    guard rules.keepsForeignFiles, let recorded else { return false }
    if unread.contains(path) { return !recorded.knows(path) }
    return origin(of: path, holding: nil) == .foreign
  }

  func isUnread(_ path: [UInt8]) -> Bool { unread.contains(path) }

  /// The paths that stay if the keyspace lacks them, without those that the scan has left out.
  var candidates: [[UInt8]] {
    if rules.keepsOthers { return scanned.entries.map(\.path) + unread }
    guard rules.keepsForeignFiles else { return Array(unread) }
    return irregular.filter { !$0.origin.isPullsOwn }.map(\.entry.path) + unread
  }

  /// The entries that the last pull did not find in the keyspace.
  var additions: [DirectoryEntry] {
    guard isRecorded else { return [] }
    return irregular.filter { $0.origin == .foreign || $0.origin == .leftover }.map(\.entry)
  }

  /// - Parameter paths: those that the keyspace lacks, and that the scan has read.
  /// - Parameter isExtra: whether the keyspace lacks a path that the scan could not read.
  func summary(keeping paths: [[UInt8]], isExtra: ([UInt8]) -> Bool) -> KeptSummary {
    let files = (paths + unread.filter { isForeign($0) && isExtra($0) }).filter {
      !DirectoryKey.isDirectory($0)
    }
    guard !isRecorded, !rules.keepsOthers else { return KeptSummary(count: files.count) }
    return KeptSummary(
      count: files.count, unknown: files.filter(isForeign).sorted { KeyOrder.precedes($0, $1) })
  }

  // MARK: Replacements

  /// Takes all files that the record does not list for somebody else's, although it may be incomplete.
  mutating func protectForeignFiles() { protectsForeignFiles = rules.keepsForeignFiles }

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
    guard rules.keepsForeignFiles, !irregular.isEmpty || !unread.isEmpty else { return nil }
    guard let present = present() else {
      return unread.contains(path) && isForeign(path) ? reasonToKeep(.foreign) : nil
    }
    return present.record.content == record.content ? nil : reasonToKeep(origin(of: path, holding: present))
  }

  private func reasonToKeep(_ origin: Origin) -> String? {
    switch origin {
    case .foreign where protectsForeignFiles: Self.foreignReason
    case .foreign where !rules.follows && !rules.keepsOthers: Self.unrecordedReason
    case .edited where !rules.follows: Self.editedReason
    default: nil
    }
  }

  // MARK: The record

  /// What the record must learn at the end of a pull.
  /// - Parameters:
  ///   - touched: the paths that the pull has begun to write or to remove.
  ///   - shared: the entries that the directory now shares with the keyspace.
  ///   - kept: its other entries.
  func changes(
    at touched: [[UInt8]], shared: DirectoryContent, kept: [[UInt8]: DirectoryEntry], skipped: SkippedEntries
  ) -> [RecordedFiles.Change] {
    var changes: [RecordedFiles.Change] = []
    for path in touched + irregular.map(\.entry.path) {
      if let entry = shared.entry(path) {
        changes.append(.recording(entry))
      } else if let entry = kept[path], origin(of: path, holding: entry).isPullsOwn {
        changes.append(.recording(entry, isLeftover: !skipped.contains(path)))
      } else if !skipped.contains(path) {
        changes.append(.forgetting(path))
      }
    }
    guard let recorded else { return changes }
    // A skipped path may hold a file of an earlier pull that had no record.
    if skipped.count == 0 || protectsForeignFiles {
      changes += (rules.exclusions.selection?.paths ?? [[]]).map { .covering($0[...]) }
    }
    // Hashes do not tell whether a path is gone or only left out of the scan.
    if excluded.paths.isEmpty, unread.isEmpty, rules.exclusions.selection == nil {
      let unknown = irregular.count { !recorded.knows($0.entry.path) }
      let present = [scanned.entries, shared.entries].joined().lazy.map(\.path)
      changes = recorded.forgettingAll(but: present, known: scanned.entries.count - unknown) + changes
    }
    return (changes + [.endOfPull]).filter { !recorded.includes($0) }
  }
}
