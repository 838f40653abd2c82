import StreamDiffCore

/// Collects the `SourceFacts` of a scanned directory. It reads only the files that their names or sizes single out.
/// All functions block.
struct SourceSurvey {
  static let ignoreFile: [UInt8] = Array(SourceFacts.ignoreFile.utf8)
  /// The most changed files whose first bytes are read, to find the programs among them.
  private static let examinedFiles: Int = 1000

  private let source: DirectorySource
  private let tree: RootedDirectory
  /// The path of the source without links, with a final "/".
  private let root: [UInt8]?

  init(of source: DirectorySource) throws(FileError) {
    self.source = source
    tree = try RootedDirectory(opening: source.location)
    root = PathText.resolved(source.location.path).map { PathText.bytes($0 + "/") }
  }

  func facts() -> SourceFacts {
    var facts = SourceFacts(source: source.location.shownPath)
    for entry in source.content.entries {
      switch entry.content {
      case .file(let file): examine(entry, size: file.size, into: &facts)
      case .link(let target): if leadsIntoSource(target) { facts.inwardLinks.append(entry.path) }
      case .directory: break
      }
    }
    if source.files > 0, source.fileBytes == 0 {
      facts.isHollow = !source.content.entries.contains { $0.kind == .link && PathText.exists(path(of: $0)) }
    }
    return facts
  }

  private func examine(_ entry: DirectoryEntry, size: UInt64, into facts: inout SourceFacts) {
    facts.files += 1
    if ReleaseReview.File(size: size, mode: entry.mode).isPrivate { facts.privateFiles.append(entry.path) }
    guard size > 0 else { return }
    if entry.path.count > Self.ignoreFile.count, DirectoryKey.name(of: entry.path) == Self.ignoreFile[...] {
      facts.nestedIgnoreFiles.append(entry.path)
    }
    if SourceFacts.pointerSizes.contains(size), SourceFacts.isPointer(content(of: entry, bytes: size)) {
      return facts.pointers.append(entry.path)
    }
    if isSecret(entry, size: size) { facts.secrets.append(entry.path) }
    if DatabaseFile.mayHaveSize(size) { examine(database: entry, into: &facts) }
  }

  private func isSecret(_ entry: DirectoryEntry, size: UInt64) -> Bool {
    let name = DirectoryKey.name(of: entry.path)
    if SourceFacts.isSettingsFile(named: name) { return true }
    guard SourceFacts.mayBePrivateKey(named: name, size: size) else { return false }
    return SourceFacts.isPrivateKey(content(of: entry, bytes: size), named: name)
  }

  private func leadsIntoSource(_ target: [UInt8]) -> Bool {
    guard let root, target.first == UInt8(ascii: "/") else { return false }
    let text = PathText.string(target)
    if PathText.resolved(text).map({ PathText.bytes($0 + "/") }) == root { return true }
    // The target may be missing, or be another link.
    let parent = ScanCacheFile.resolve(PathText.split(text).directory)
    return parent.map { PathText.bytes($0 + "/").starts(with: root) } ?? false
  }

  private func examine(database entry: DirectoryEntry, into facts: inout SourceFacts) {
    let log = WriteAheadFile.log(of: entry.path)
    let mayLieElsewhere = tree.singleFile != nil || tree.followsLinks
    let hasSideFile = [log, entry.path + "-journal".utf8].contains {
      source.excluded.contains($0) || source.content.entry($0) != nil
    }
    guard mayLieElsewhere || hasSideFile, let file = DatabaseFile(at: path(of: entry)) else { return }
    if file.hasHotJournal { facts.tornDatabases.append(entry.path) }
    guard let database = file.withPendingLog(named: entry.path, isLogExcluded: source.excluded.contains(log))
    else {
      return
    }
    if source.content.entry(log) == nil {
      facts.databases.append(database)
    } else if database.lacksCommits {
      facts.databasesWithLogs.append(database)
    }
  }

  /// The suspects among the changes of a release.
  func review(of plan: PlanSummary) -> ChangeReview {
    var review = ChangeReview()
    review.deletesIndexPage =
      plan.deletes(ChangeReview.indexPage) && source.record(of: ChangeReview.indexPage) == nil
    // A file that has changed only its mode comes first, and then one whose name has no extension.
    var files: [(rank: Int, entry: DirectoryEntry)] = []
    for entry in source.content.entries where entry.kind != .link {
      if entry.kind == .directory {
        guard review.closedDirectories.count < ChangeReview.maximumSuspects, !entry.path.isEmpty,
          !ChangeReview.isOpenDirectory(entry.mode), plan.replaces(entry.path)
        else { continue }
        review.closedDirectories.append(entry.path)
      } else if !ChangeReview.isExecutable(entry.mode), plan.replaces(entry.path) {
        let hasExtension = DirectoryKey.name(of: entry.path).contains(UInt8(ascii: "."))
        files.append(((plan.bytes(of: entry.path) == 0 ? 0 : 2) + (hasExtension ? 1 : 0), entry))
      }
    }
    for (_, entry) in files.sorted(by: { $0.rank < $1.rank }).prefix(Self.examinedFiles)
    where review.programs.count < ChangeReview.maximumSuspects {
      let header = content(of: entry, bytes: UInt64(ChangeReview.programHeaderBytes))
      if ChangeReview.isProgram(named: DirectoryKey.name(of: entry.path), header: header) {
        review.programs.append(entry.path)
      }
    }
    return review
  }

  private func path(of entry: DirectoryEntry) -> String {
    guard tree.singleFile == nil else { return source.location.shownPath }
    return "\(source.location.path)/\(PathText.string(entry.path))"
  }

  /// - Returns: nothing for a file that cannot be read any more. The push reports that itself.
  private func content(of entry: DirectoryEntry, bytes: UInt64) -> [UInt8] {
    (try? tree.file(entry.path).bytes(at: 0, count: Int(bytes))) ?? []
  }
}
