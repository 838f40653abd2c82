package import StreamDiffCore

/// Looks for secrets and for the signs of a broken build in the change from a channel's version to the source of a release.
///
/// The deletion guard counts the files that a release deletes. The review judges those that stay or are new. It passes what
/// the former version has shipped already, except for writable files and incomplete databases.
///
/// A new channel is compared with `stable`, or else with the newest version. If there is no `stable`, it replaces
/// nothing, and so cannot lose a page, a permission or a large file. A secret that the former version ships may change
/// or move, but a file that becomes a secret counts as new.
package struct ReleaseReview: Sendable {
  private static let shrinkFactor: UInt64 = 100
  /// A smaller file may shrink to anything but nothing.
  private static let shrinkingBytes: UInt64 = 1_000_000

  private let facts: SourceFacts
  private let former: FormerFacts?
  private let isUnchanged: Bool

  /// - Parameter former: `nil` for the first release.
  package init(of facts: SourceFacts, root: Digest, after former: FormerFacts?) {
    self.facts = facts
    self.former = former
    isUnchanged = root == former?.version.root
  }

  /// Whether a source is small enough for `findings` to need the sizes of its changed files. The loss of most bytes
  /// goes unnoticed only if other files grow by a third as much.
  /// - Parameter bytes: the size of the source's keys and values.
  package static func mayHaveShrunk(to bytes: Int, from former: VersionLog.Version) -> Bool {
    bytes < former.bytes - former.bytes / 3
  }

  package func findings(allowing allowed: Set<Danger>) -> [ReleaseFinding] {
    var all: [ReleaseFinding?] = []
    if !isUnchanged {
      all += [newSecrets, keptBack] + misplacedRules
      all += [noContent, lostIndexPage, lostReadPermission, lostExecutePermission, shrunkFile]
      all += [replacedContent, newPointers, inwardLinks, outwardLinks, openFiles, shippedLogs]
    }
    all += [lostCommits, doubtfulDatabases, tornDatabases, writableFiles]
    return all.compactMap(\.self).filter { !allowed.contains($0.kind.danger) }
  }

  private func before(_ path: [UInt8]) -> FormerFacts.File? { former?.files[path] }
  private func hasNewContent(_ path: [UInt8]) -> Bool { before(path)?.hasSameContent != true }

  /// A command that changes the modes of the whole source.
  private func chmod(_ change: String) -> String {
    let source = facts.source.hasPrefix("-") ? "./" + facts.source : facts.source
    return "`chmod -R \(change) \(shellQuoted(source))`"
  }

  // MARK: What the machines must not get

  private var newSecrets: ReleaseFinding? {
    let paths = facts.secrets.filter { before($0)?.isSecret != true }
    var finding = ReleaseFinding(.newSecret, paths: paths) { "every machine would get the secrets in \($0)" }
    finding?.patterns = paths.map(ExposedCredential.pattern(for:))
    return finding
  }

  private var keptBack: ReleaseFinding? {
    guard let name = former?.version.name else { return nil }
    let paths = facts.keptBack.paths.filter { before($0) == nil }
    var finding = ReleaseFinding(.keptBack, paths: paths) {
      "\(name) kept back \($0) by a pattern that this release lacks: restore its \(ExcludeFile.ignoreFile), which a CI "
        + "artifact without hidden files drops, or repeat its --exclude"
    }
    finding?.patterns = paths.map { path in
      let directory = BytePath(path).parents.first { facts.keptBack.rules.contains($0) }
      return ExposedCredential.pattern(for: directory ?? path)
    }
    return finding
  }

  private var misplacedRules: [ReleaseFinding?] {
    facts.misplacedRules.map { rules in
      ReleaseFinding(.misplacedIgnoreFile, paths: rules.paths.filter { before($0) == nil }) {
        "\(rules.file) names \($0), but only the ignore file at the top of \(facts.source) is used: move the patterns there"
      }
    }
  }

  private var writableFiles: ReleaseFinding? {
    guard 2 * facts.modes.writableFiles.count > facts.modes.files else { return nil }
    return ReleaseFinding(.writableFiles, paths: facts.modes.writableFiles) {
      "every user of a machine could change most files (\($0)): run \(chmod("go-w"))"
    }
  }

  // MARK: Missing content

  private var emptiedFiles: [[UInt8]] {
    guard facts.isHollow, let former else { return [] }
    return former.files.filter { $0.value.size > 0 }.keys.sorted { KeyOrder.precedes($0, $1) }
  }

  private var noContent: ReleaseFinding? {
    if facts.isEmptyFirstRelease {
      return ReleaseFinding(.noContent, paths: [], count: 1) { _ in
        "\(facts.source) has no files: check that the build has succeeded"
      }
    }
    return ReleaseFinding(.noContent, paths: emptiedFiles) {
      "all files have become empty (\($0)): check that the build has finished"
    }
  }

  private var lostIndexPage: ReleaseFinding? {
    guard let former else { return nil }
    let problem: String
    switch (facts.indexPage, former.indexPage) {
    case (.missing, .present), (.missing, .elsewhere): problem = "is gone"
    case (.empty, .present), (.empty, .elsewhere): problem = "is empty"
    case (.deadLink, .present), (.deadLink, .elsewhere), (.elsewhere, .present): problem = "is a dead link"
    default: return nil
    }
    return ReleaseFinding(.lostIndexPage, paths: [SourceFacts.indexPage]) {
      "the top \($0) \(problem), unlike in \(former.version.name): check that \(facts.source) is the site's own directory, and that the "
        + "build has succeeded"
    }
  }

  private var shrunkFile: ReleaseFinding? {
    guard let former, !facts.isHollow else { return nil }
    let half = UInt64(max(0, former.version.bytes) / 2)
    guard let (path, file) = former.files.first(where: { $0.value.size > half }) else { return nil }
    let limit = file.size < Self.shrinkingBytes ? 0 : file.size / Self.shrinkFactor
    let hasOwnFinding = facts.pointers.contains(path) || path == SourceFacts.indexPage && file.newSize == 0
    guard file.newSize <= limit, !hasOwnFinding else { return nil }
    let sizes = "from \(readable(bytes: file.size)) to \(readable(bytes: file.newSize))"
    return ReleaseFinding(.shrunkFile, paths: [path]) {
      "\($0) held most of the bytes of \(former.version.name), and has shrunk \(sizes): check that the build has finished"
    }
  }

  private var openFiles: ReleaseFinding? {
    ReleaseFinding(.openFile, paths: facts.openFiles.filter(hasNewContent)) {
      "a program is still writing \($0): wait until it has finished, or --exclude logs and databases"
    }
  }

  // MARK: What the machines cannot use

  private var lostReadPermission: ReleaseFinding? {
    let known = facts.modes.privateSample.filter { before($0) != nil }
    let lost = known.filter { before($0)?.isPrivate == false }
    let estimate = facts.modes.privateFiles.count * lost.count / max(1, known.count)
    let remedy = "build with umask 022, or run \(chmod("a+rX")), which also opens the excluded files"
    if 2 * estimate > facts.modes.files {
      let examples = Array(lost.prefix(NameList.maximumPaths))
      return ReleaseFinding(.lostReadPermission, paths: examples, count: estimate) {
        "other users, such as a web server's, can no longer read most files, among them \($0): \(remedy)"
      }
    }
    let page = facts.privateSuspects.first { $0 == SourceFacts.indexPage && before($0)?.isPrivate == false }
    return ReleaseFinding(.lostReadPermission, paths: page.map { [$0] } ?? []) {
      "other users, such as a web server's, can no longer read \($0): \(remedy)"
    }
  }

  private var lostExecutePermission: ReleaseFinding? {
    ReleaseFinding(.lostExecutePermission, paths: facts.programs.filter { before($0)?.isExecutable == true })
    {
      "the machines can no longer execute \($0): restore the bit with chmod +x. A zip file or a CI artifact drops it, "
        + "and tar keeps it"
    }
  }

  private var inwardLinks: ReleaseFinding? {
    ReleaseFinding(.inwardLink, paths: facts.inwardLinks.filter(hasNewContent)) {
      "an absolute link into \(facts.source) leads elsewhere on the machines: make \($0) relative, as with ln -sr"
    }
  }

  private var outwardLinks: ReleaseFinding? {
    ReleaseFinding(.outwardLink, paths: facts.outwardLinks.filter(hasNewContent)) {
      "the machines would lack what \($0) leads to, which is outside \(facts.source): add --copy-links to include it"
    }
  }

  // MARK: Git LFS

  private static let pointerRemedy: String = "run `git lfs pull`, or let the CI job check out with LFS"

  /// A former file of a pointer's size counts as a pointer.
  private func wasPointer(_ path: [UInt8]) -> Bool {
    before(path).map { SourceFacts.pointerSizes.contains($0.size) } == true
  }

  private func hadContent(_ path: [UInt8]) -> Bool { before(path)?.size ?? 0 > 0 }

  private var replacedContent: ReleaseFinding? {
    ReleaseFinding(
      .pointerReplacesContent, paths: facts.pointers.filter { hadContent($0) && !wasPointer($0) }
    ) {
      "a Git LFS pointer replaces the real content of \($0): \(Self.pointerRemedy)"
    }
  }

  private var newPointers: ReleaseFinding? {
    ReleaseFinding(.newPointer, paths: facts.pointers.filter { !hadContent($0) }) {
      "the machines would get a Git LFS pointer instead of the content of \($0): \(Self.pointerRemedy)"
    }
  }

  // MARK: SQLite

  /// SQLite applies a log to any database of that name, so a checkpoint would damage one that has replaced the log's own.
  private func finding(_ kind: ReleaseFinding.Kind, on databases: [IncompleteDatabase], _ place: String)
    -> ReleaseFinding?
  {
    var remedy = "run `PRAGMA wal_checkpoint(TRUNCATE)` first, or publish a copy from `VACUUM INTO`"
    if databases.contains(where: \.mayBeReplaced) {
      remedy =
        "the database has changed after that log. If you have replaced it, remove the -wal and -shm files before "
        + "anything opens it, or the old rows come back; otherwise publish a copy from `VACUUM INTO`"
    }
    return ReleaseFinding(kind, paths: databases.map(\.path)) {
      "the latest commits to \($0) \(place): \(remedy)"
    }
  }

  private var lostCommits: ReleaseFinding? {
    let databases = facts.databases.filter { $0.flaw == .lacksCommits && !$0.hasLog }
    return finding(.databaseLacksCommits, on: databases, "are only in a SQLite -wal file that is left out")
  }

  private var doubtfulDatabases: ReleaseFinding? {
    let databases = facts.databases.filter { $0.flaw == .mayLackCommits && !$0.hasLog }
    return finding(
      .databaseMayLackCommits, on: databases, "may be only in a SQLite -wal file that is left out")
  }

  private var shippedLogs: ReleaseFinding? {
    let databases = facts.databases.filter {
      $0.flaw == .lacksCommits && $0.hasLog && hasNewContent(WriteAheadFile.log(of: $0.path))
    }
    return finding(
      .databaseHasLog, on: databases, "are in a SQLite -wal file, which readers with `immutable=1` ignore")
  }

  private var tornDatabases: ReleaseFinding? {
    let paths = facts.databases.filter { $0.flaw == .inTransaction }.map(\.path)
    return ReleaseFinding(.databaseInTransaction, paths: paths) {
      "a transaction on \($0) is unfinished, as its SQLite -journal file shows: let the writer finish, or run "
        + "`PRAGMA integrity_check`, which rolls back the transaction of a dead one"
    }
  }
}
