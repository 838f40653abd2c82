import Glibc
import StreamDiffCore

/// Finds exclude patterns that begin with the path of the tree itself, as a shell completes them. Patterns are relative to the tree.
package enum MisplacedPatterns {
  /// Blocks.
  /// - Parameters:
  ///   - kind: what a warning calls a pattern.
  ///   - includesOwnName: also tries the tree's last name, as in a rule that was copied from the project's `.gitignore`.
  package static func warnings(
    about patterns: [String], in tree: String, named kind: String, includesOwnName: Bool = false
  )
    -> [String]
  {
    guard !patterns.isEmpty else { return [] }
    var status = stat()
    if stat(PathText.cString(tree), &status) == 0, status.st_mode & S_IFMT != S_IFDIR { return [] }
    var prefixes = spellings(of: tree)
    if includesOwnName {
      let names = prefixes.compactMap { $0.split(separator: "/").last.map { "\($0)/" } }
      prefixes += names + (prefixes + names).map { "/" + $0 }
    }
    return patterns.compactMap { pattern in
      guard let prefix = prefixes.first(where: { pattern.hasPrefix($0) && pattern != $0 }),
        lstat(PathText.cString("\(tree)/\(prefix)"), &status) != 0
      else { return nil }
      let (given, meant) = (printable(pattern.utf8), printable(pattern.utf8.dropFirst(prefix.utf8.count - 1)))
      return
        "warning: \(kind) '\(given)' matches nothing in \(printable(PathText.bytes(tree))), because patterns are "
        + "relative to that directory. Did you mean '\(meant)'?"
    }
  }

  /// The path as it was typed and its absolute forms, each with a final "/".
  private static func spellings(of path: String) -> [String] {
    var paths = [path, PathText.resolved(path)]
    if !path.hasPrefix("/") {
      let shell = getenv("PWD").map { String(cString: $0) }
      for case let directory? in [shell, PathText.resolved(".")] { paths.append("\(directory)/\(path)") }
    }
    return paths.compactMap { path in
      guard let path else { return nil }
      let names = path.split(separator: "/").filter { $0 != "." }
      return names.isEmpty ? nil : (path.hasPrefix("/") ? "/" : "") + names.joined(separator: "/") + "/"
    }
  }
}
