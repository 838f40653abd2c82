package import StreamDiffCore

/// One reason to refuse the source of a release.
package struct ReleaseFinding: Hashable, Sendable {
  /// The raw values appear in JSON.
  package enum Kind: String, CaseIterable, Sendable {
    case newSecret = "new_secret"
    case keptBack = "kept_back"
    case misplacedIgnoreFile = "nested_ignore_file"
    case withdrawn
    case noContent = "no_content"
    case lostIndexPage = "lost_index_page"
    case lostReadPermission = "lost_read_permission"
    case writableFiles = "writable_files"
    case lostExecutePermission = "lost_execute_permission"
    case shrunkFile = "file_shrank"
    case pointerReplacesContent = "lfs_pointer_replaces_content"
    case newPointer = "new_lfs_pointer"
    case inwardLink = "absolute_link_into_source"
    case outwardLink = "link_out_of_source"
    case databaseLacksCommits = "database_lacks_commits"
    case databaseMayLackCommits = "database_may_lack_commits"
    case databaseInTransaction = "database_in_transaction"
    case databaseHasLog = "database_has_log"
    case openFile = "open_for_writing"

    package var danger: Danger {
      switch self {
      case .newSecret: .secrets
      case .keptBack: .keptBack
      case .misplacedIgnoreFile: .ignored
      case .withdrawn: .withdrawn
      case .noContent: .empty
      case .lostIndexPage: .noIndex
      case .lostReadPermission: .unreadable
      case .writableFiles: .writable
      case .lostExecutePermission: .notExecutable
      case .shrunkFile: .shrunk
      case .pointerReplacesContent, .newPointer: .lfsPointers
      case .inwardLink, .outwardLink: .links
      case .databaseLacksCommits, .databaseMayLackCommits, .databaseInTransaction, .databaseHasLog: .databases
      case .openFile: .openFiles
      }
    }
  }

  package let kind: Kind
  /// The first `NameList.maximumPaths` of the paths that it concerns.
  package let paths: [[UInt8]]
  /// The number of those paths.
  package let count: Int
  /// The problem and its remedy.
  package let message: String
  /// The lines of an ignore file that would leave out all of its paths.
  package var patterns: [String] = []

  /// The finding about content that was rolled back. It counts the one version.
  package static func withdrawal(message: String) -> ReleaseFinding? {
    ReleaseFinding(.withdrawn, paths: [], count: 1) { _ in message }
  }

  /// - Parameter message: takes the paths as the subject of a sentence.
  /// - Returns: `nil` if it concerns no file.
  init?(_ kind: Kind, paths: [[UInt8]], count: Int? = nil, message: (_ names: String) -> String) {
    self.kind = kind
    self.paths = Array(paths.prefix(NameList.maximumPaths))
    self.count = count ?? paths.count
    guard self.count > 0 else { return nil }
    self.message = message(NameList.text(paths))
  }

  /// One message with all findings, the lines to paste into the ignore file, and the flag.
  /// - Parameter room: how many more patterns the ignore file can take.
  package static func refusal(of findings: [ReleaseFinding], in facts: SourceFacts, room: Int) -> String {
    var lines = ["nothing was published, because of this:"] + findings.map { "  \($0.message)" }
    var seen: Set<String> = []
    let patterns = findings.flatMap(\.patterns).filter { seen.insert($0).inserted }
    if !patterns.isEmpty, patterns.count <= room, !facts.isSingleFile {
      let file = facts.source + (facts.source.hasSuffix("/") ? "" : "/") + ExcludeFile.ignoreFile
      lines.append(
        "To leave these files out, add these lines to \(file). To ship one, put \"!\" before its line.")
      lines += patterns
    }
    lines.append(
      "To publish \(facts.source) as it is, add \(Danger.flag(allowing: findings.map(\.kind.danger)))")
    return lines.joined(separator: "\n")
  }
}
