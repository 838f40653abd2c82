import Glibc
import StreamDiffCore

/// Collects the `SourceFacts` of a scanned directory. It reads only the files that their names or sizes single out.
/// All functions block.
struct SourceSurvey {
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
    if SourceFacts.pointerSizes.contains(size), SourceFacts.isPointer(content(of: entry, bytes: size)) {
      return facts.pointers.append(entry.path)
    }
    if isSecret(entry, size: size) { facts.secrets.append(entry.path) }
    guard size.isMultiple(of: UInt64(SQLiteLog.smallestPage)) else { return }
    if let database = database(entry) { facts.databases.append(database) }
    if hasHotJournal(entry) { facts.tornDatabases.append(entry.path) }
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

  /// - Returns: `nil` unless the entry is a SQLite database with a log that the source leaves out, and that matters.
  private func database(_ entry: DirectoryEntry) -> SourceFacts.Database? {
    let logName = WriteAheadFile.log(of: entry.path)
    guard let log = omittedFile("-wal", of: entry).flatMap(DatabaseLog.init(at:)), isDatabase(entry),
      let file = try? tree.file(entry.path)
    else { return nil }
    let isExcluded = source.excluded.contains(logName)
    let lacksCommits = log.hasCommits(missingFrom: file)
    guard lacksCommits != false else { return nil }
    return SourceFacts.Database(
      path: entry.path, lacksCommits: lacksCommits == true, isLogExcluded: isExcluded, logTime: log.modified)
  }

  private func hasHotJournal(_ entry: DirectoryEntry) -> Bool {
    guard let path = omittedFile("-journal", of: entry), PathText.isFile(path) else { return false }
    let descriptor = open(PathText.cString(path), O_RDONLY | O_NONBLOCK | O_CLOEXEC)
    guard descriptor >= 0 else { return false }
    let journal = OpenFile(owning: descriptor)
    let header = try? journal.bytes(at: 0, count: SQLiteLog.hotJournalHeader.count)
    return header == SQLiteLog.hotJournalHeader && isDatabase(entry)
  }

  /// The path of a file that SQLite would keep beside the entry; `nil` if the source would include such a file.
  private func omittedFile(_ suffix: String, of entry: DirectoryEntry) -> String? {
    let name = entry.path + suffix.utf8
    let mayLieElsewhere = tree.singleFile != nil || tree.followsLinks
    guard mayLieElsewhere || source.excluded.contains(name), source.content.entry(name) == nil else {
      return nil
    }
    // SQLite keeps it beside the file to which a link leads.
    return PathText.resolved(path(of: entry)).map { $0 + suffix }
  }

  private func isDatabase(_ entry: DirectoryEntry) -> Bool {
    content(of: entry, bytes: UInt64(SQLiteLog.databaseHeader.count)) == SQLiteLog.databaseHeader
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

extension OpenFile {
  /// - Returns: fewer than `count` bytes only at the end of the file.
  func bytes(at offset: UInt64, count: Int) throws -> [UInt8] {
    var bytes = [UInt8](repeating: 0, count: count)
    let length = try bytes.withUnsafeMutableBytes { try read(into: $0, at: offset, path: "") }
    bytes.removeLast(count - length)
    return bytes
  }
}
