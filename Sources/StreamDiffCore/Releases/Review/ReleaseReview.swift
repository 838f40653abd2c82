/// Looks for the signs of a broken build in the change from a channel's version to the source of a release.
///
/// The deletion guard counts the files that a release deletes. The review judges those that stay or are new.
package struct ReleaseReview: Sendable {
  package struct File: Hashable, Sendable {
    /// 0 for a link.
    package let size: UInt64
    package let mode: UInt16

    package init(size: UInt64, mode: UInt16) {
      self.size = size
      self.mode = mode
    }

    package var isPrivate: Bool { mode & 0o004 == 0 }
  }

  /// A file or link of the source, beside what the former version has under its name or its old name.
  package struct Change: Hashable, Sendable {
    /// `nil` for a new file.
    package let before: File?
    package let after: File
    package let hasSameContent: Bool

    package init(before: File?, after: File, hasSameContent: Bool) {
      self.before = before
      self.after = after
      self.hasSameContent = hasSameContent
    }
  }

  private static let shrinkFactor: UInt64 = 100

  private let facts: SourceFacts
  private let former: VersionLog.Version?
  private let isUnchanged: Bool
  private let changes: [[UInt8]: Change]
  private let allowsLoss: Bool

  /// - Parameters:
  ///   - former: `nil` for the first release.
  ///   - changes: by path. A path of `facts` that it lacks counts as new, unless `root` is that of `former`.
  ///   - allowsLoss: turns refusals into warnings.
  package init(
    of facts: SourceFacts, root: Digest, after former: VersionLog.Version?, changes: [[UInt8]: Change],
    allowsLoss: Bool
  ) {
    self.facts = facts
    self.former = former
    isUnchanged = root == former?.root
    self.changes = changes
    self.allowsLoss = allowsLoss
  }

  /// Whether a source is small enough for `findings` to need the sizes of its changed files. The loss of most bytes
  /// goes unnoticed only if other files grow by nearly as much.
  /// - Parameter bytes: the size of the source's keys and values.
  package static func mayHaveShrunk(to bytes: Int, from former: VersionLog.Version) -> Bool {
    bytes < former.bytes - former.bytes / 20
  }

  /// The refusals come first.
  package var findings: [ReleaseFinding] {
    var all: [ReleaseFinding?] = [lostCommits, tornDatabases]
    if !isUnchanged { all += [lostIgnoreFile, replacedContent, newPointers, shrunkFiles, noContent] }
    all += [doubtfulDatabases, shippedLogs]
    if !isUnchanged { all += [lostPermissions, inwardLinks, nestedIgnoreFiles, newSecrets] }
    let found = all.compactMap(\.self)
    return found.filter(\.isRefused) + found.filter { !$0.isRefused }
  }

  private func hasNewContent(_ path: [UInt8]) -> Bool {
    !isUnchanged && changes[path]?.hasSameContent != true
  }

  // MARK: Git LFS

  private static let pointerRemedy: String = "run `git lfs pull`, or let the CI job check out with LFS"

  /// A former file of a pointer's size may have been a pointer too.
  private func replacesContent(_ pointer: [UInt8]) -> Bool {
    guard let size = changes[pointer]?.before?.size else { return false }
    return size > 0 && !SourceFacts.pointerSizes.contains(size)
  }

  private var replacedContent: ReleaseFinding? {
    let paths = facts.pointers.filter(replacesContent)
    guard !paths.isEmpty else { return nil }
    return ReleaseFinding(.pointerReplacesContent, paths: paths, isRefused: !allowsLoss) {
      "a Git LFS pointer replaces the real content of \($0): \(Self.pointerRemedy)"
    }
  }

  private var newPointers: ReleaseFinding? {
    let paths = facts.pointers.filter { hasNewContent($0) && !replacesContent($0) }
    guard !paths.isEmpty else { return nil }
    return ReleaseFinding(.newPointer, paths: paths) {
      "the machines get a Git LFS pointer instead of the content of \($0): \(Self.pointerRemedy)"
    }
  }

  // MARK: SQLite

  /// SQLite applies a log to any database of that name, so a checkpoint would damage one that has replaced the log's own.
  private static func remedy(for databases: [SourceFacts.Database]) -> String {
    guard databases.contains(where: \.mayBeReplaced) else {
      return "run `PRAGMA wal_checkpoint(TRUNCATE)` first, or publish a copy from `VACUUM INTO`"
    }
    return
      "the database has changed after that log. If you have replaced it, remove the -wal and -shm files before "
      + "anything opens it, or the old rows come back; otherwise publish a copy from `VACUUM INTO`"
  }

  /// New commits leave the database as it is, so a log that may be newer than the former version counts as a change.
  private func hasChanged(_ database: SourceFacts.Database) -> Bool {
    hasNewContent(database.path) || database.logTime >= former?.created ?? 0
  }

  private func isRefusable(_ database: SourceFacts.Database) -> Bool {
    database.lacksCommits && !database.isLogExcluded
  }

  private var lostCommits: ReleaseFinding? {
    var databases = facts.databases.filter(isRefusable)
    if allowsLoss { databases = databases.filter(hasChanged) }
    guard !databases.isEmpty else { return nil }
    return ReleaseFinding(.databaseLacksCommits, paths: databases.map(\.path), isRefused: !allowsLoss) {
      "the latest commits to \($0) are only in a SQLite -wal file that is left out: \(Self.remedy(for: databases))"
    }
  }

  private var tornDatabases: ReleaseFinding? {
    guard !facts.tornDatabases.isEmpty, !(allowsLoss && isUnchanged) else { return nil }
    return ReleaseFinding(.databaseInTransaction, paths: facts.tornDatabases, isRefused: !allowsLoss) {
      "a transaction on \($0) is unfinished, as its SQLite -journal file shows: let the writer finish, or run "
        + "`PRAGMA integrity_check`, which rolls back the transaction of a dead one"
    }
  }

  private var shippedLogs: ReleaseFinding? {
    let databases = facts.databasesWithLogs.filter { hasNewContent(WriteAheadFile.log(of: $0.path)) }
    guard !databases.isEmpty else { return nil }
    return ReleaseFinding(.databaseHasLog, paths: databases.map(\.path)) {
      "the latest commits to \($0) are in a SQLite -wal file, which readers with `immutable=1` ignore: "
        + Self.remedy(for: databases)
    }
  }

  private var doubtfulDatabases: ReleaseFinding? {
    let databases = facts.databases.filter { !isRefusable($0) && hasChanged($0) }
    guard !databases.isEmpty else { return nil }
    return ReleaseFinding(.databaseMayLackCommits, paths: databases.map(\.path)) {
      "the latest commits to \($0) may be only in a SQLite -wal file that is left out: \(Self.remedy(for: databases))"
    }
  }

  // MARK: Missing content

  private var shrunkFiles: ReleaseFinding? {
    guard let former else { return nil }
    let pointers = Set(facts.pointers)
    var largest: (path: [UInt8], before: UInt64, after: UInt64)?
    for (path, change) in changes where !pointers.contains(path) {
      guard let before = change.before?.size, before > largest?.before ?? UInt64(max(0, former.bytes) / 2),
        change.after.size <= before / Self.shrinkFactor
      else { continue }
      largest = (path, before, change.after.size)
    }
    guard let largest else { return nil }
    let sizes = "from \(readable(bytes: largest.before)) to \(readable(bytes: largest.after))"
    return ReleaseFinding(.shrunkFile, paths: [largest.path]) {
      "\($0) held most of the bytes of \(former.name), and has shrunk \(sizes): check that the build has finished"
    }
  }

  private var noContent: ReleaseFinding? {
    guard facts.isHollow else { return nil }
    return ReleaseFinding(.noContent, paths: []) { _ in
      "SOURCE has only empty files or dead links: check that the build has finished"
    }
  }

  // MARK: What the machines cannot use, or should not get

  private var lostPermissions: ReleaseFinding? {
    let known = facts.privateSample.filter { changes[$0]?.before != nil }
    let lost = known.filter { changes[$0]?.before?.isPrivate == false }
    guard !lost.isEmpty else { return nil }
    let estimate = facts.privateFiles.count * lost.count / known.count
    guard 2 * estimate > facts.files else { return nil }
    let examples = Array(lost.prefix(ReleaseFinding.maximumPaths))
    let names = ReleaseFinding.list(examples.map { printable($0) }, of: examples.count)
    let source = facts.source.hasPrefix("-") ? "./" + facts.source : facts.source
    return ReleaseFinding(.lostReadPermission, paths: examples, count: estimate) { _ in
      "other users, such as a web server's, can no longer read most files, among them \(names): "
        + "run `chmod -R a+rX \(shellQuoted(source))`, or build with umask 022"
    }
  }

  private var inwardLinks: ReleaseFinding? {
    let paths = facts.inwardLinks.filter(hasNewContent)
    guard !paths.isEmpty else { return nil }
    return ReleaseFinding(.inwardLink, paths: paths) {
      "an absolute link into SOURCE leads elsewhere on the machines: make \($0) relative, as with `ln -sr`"
    }
  }

  private var lostIgnoreFile: ReleaseFinding? {
    guard let lost = facts.lostIgnoreFile, lost.count > 0, let former else { return nil }
    return ReleaseFinding(.lostIgnoreFile, paths: lost.paths, count: lost.count, isRefused: !allowsLoss) {
      "SOURCE lacks the \(SourceFacts.ignoreFile) of \(former.name), which kept back \($0): put that file back, "
        + "and let the CI system's artifact include hidden files"
    }
  }

  private var nestedIgnoreFiles: ReleaseFinding? {
    guard !facts.nestedIgnoreFiles.isEmpty else { return nil }
    return ReleaseFinding(.nestedIgnoreFile, paths: facts.nestedIgnoreFiles) {
      "only the ignore file at the top of SOURCE is used, and not \($0): move the patterns there"
    }
  }

  private var newSecrets: ReleaseFinding? {
    let paths = facts.secrets.filter { changes[$0]?.before == nil }
    guard !paths.isEmpty else { return nil }
    return ReleaseFinding(.newSecret, paths: paths) {
      "the release includes \($0), which may hold secrets: if that is a mistake, list such files in "
        + ".streamdiffignore, and replace any secret that was published"
    }
  }
}
