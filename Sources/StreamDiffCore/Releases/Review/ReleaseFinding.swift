/// One sign that the source of a release is a broken build.
package struct ReleaseFinding: Hashable, Sendable {
  /// The raw values appear in JSON.
  package enum Kind: String, CaseIterable, Sendable {
    case pointerReplacesContent = "lfs_pointer_replaces_content"
    case databaseLacksCommits = "database_lacks_commits"
    case databaseMayLackCommits = "database_may_lack_commits"
    case databaseInTransaction = "database_in_transaction"
    case databaseHasLog = "database_has_log"
    case lostIgnoreFile = "lost_ignore_file"
    case nestedIgnoreFile = "nested_ignore_file"
    case lostIndexPage = "lost_index_page"
    case lostExecutePermission = "lost_execute_permission"
    case closedDirectory = "closed_directory"
    case newPointer = "new_lfs_pointer"
    case shrunkFile = "file_shrank"
    case noContent = "no_content"
    case lostReadPermission = "lost_read_permission"
    case inwardLink = "absolute_link_into_source"
    case newSecret = "new_secret"
  }

  package static let maximumPaths: Int = 3

  package let kind: Kind
  /// The first `maximumPaths` of the paths that it concerns.
  package let paths: [[UInt8]]
  /// The number of those paths.
  package let count: Int
  package let isRefused: Bool
  /// The problem and its remedy.
  package let message: String

  /// - Parameter message: takes the paths as the subject of a sentence.
  init(
    _ kind: Kind, paths: [[UInt8]], count: Int? = nil, isRefused: Bool = false,
    message: (_ names: String) -> String
  ) {
    let named = Array(paths.prefix(Self.maximumPaths))
    let count = count ?? paths.count
    self.kind = kind
    self.paths = named
    self.count = count
    self.isRefused = isRefused
    self.message = message(Self.list(named.map { printable($0) }, of: count))
  }

  /// Such as "a, b and c", or "a, b, c and 2 more".
  package static func list(_ names: [String], of count: Int) -> String {
    var items = names
    if count > names.count { items.append("\(count - names.count) more") }
    guard let last = items.popLast() else { return "" }
    return items.isEmpty ? last : "\(items.joined(separator: ", ")) and \(last)"
  }
}
