import Glibc
import StreamDiffCore
import StreamDiffService

/// Finds exclude patterns that begin with the path of the tree itself, as a shell completes them. Patterns are relative to the tree.
enum MisplacedPatterns {
  /// - Parameter subdirectory: where the tree is within `location`.
  static func warn(of patterns: [String], in location: LocationArgument, subdirectory: String = "") {
    guard !patterns.isEmpty, case .path(let path)? = location.local else { return }
    let tree = subdirectory.isEmpty ? path : "\(path)/\(subdirectory)"
    var status = stat()
    if stat(PathText.cString(tree), &status) == 0, status.st_mode & S_IFMT != S_IFDIR { return }
    let prefixes = spellings(of: tree)
    for pattern in patterns {
      guard let prefix = prefixes.first(where: { pattern.hasPrefix($0) && pattern != $0 }),
        lstat(PathText.cString("\(tree)/\(prefix)"), &status) != 0
      else { continue }
      let (given, meant) = (printable(pattern.utf8), printable(pattern.utf8.dropFirst(prefix.utf8.count - 1)))
      Output.complain(
        "warning: --exclude '\(given)' matches nothing in \(printable(PathText.bytes(tree))), because patterns are "
          + "relative to that directory. Did you mean '\(meant)'?")
    }
  }

  /// The path as it was typed and its absolute forms, each with a final "/".
  private static func spellings(of path: String) -> [String] {
    var paths = [path, resolved(path)]
    if !path.hasPrefix("/") {
      let shell = getenv("PWD").map { String(cString: $0) }
      for case let directory? in [shell, resolved(".")] { paths.append("\(directory)/\(path)") }
    }
    return paths.compactMap { path in
      guard let path else { return nil }
      let names = path.split(separator: "/").filter { $0 != "." }
      return names.isEmpty ? nil : (path.hasPrefix("/") ? "/" : "") + names.joined(separator: "/") + "/"
    }
  }

  private static func resolved(_ path: String) -> String? {
    guard let result = realpath(PathText.cString(path), nil) else { return nil }
    defer { free(result) }
    return PathText.string(cString: result)
  }
}
