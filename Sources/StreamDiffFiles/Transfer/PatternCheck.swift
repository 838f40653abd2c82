import Glibc
package import StreamDiffCore

/// Runs a `PatternReview` on a local directory, before a transfer changes anything.
package enum PatternCheck {
  /// - Parameters:
  ///   - patterns: see `PatternReview.init`.
  ///   - isDeployment: whether `location` is the DEST of a deployment, whose tree is `current`.
  /// - Throws: `.refused` for a pattern that protects nothing by mistake.
  package static func run(
    _ exclusions: Exclusions, reviewing patterns: [String]?, in location: TransferLocation,
    isDeployment: Bool = false
  ) async throws(ClientFailure) {
    guard case .path(let path) = location, !exclusions.texts.isEmpty else { return }
    let tree = isDeployment ? "\(path)/current" : path
    let mistake = await FileThreads.run {
      var review = PatternReview(
        exclusions, reviewing: patterns, treePaths: spellings(of: tree) + spellings(of: path))
      walk(tree, for: &review)
      return review.mistake
    }
    guard let mistake else { return }
    throw ClientFailure(
      .refused,
      "nothing was changed, because the pattern '\(printable(mistake.pattern.utf8))' does not match "
        + "\(printable(mistake.path)) in \(PathText.display(tree)): \(mistake.reason). Write "
        + "'\(printable(mistake.correction.utf8))', or remove the pattern")
  }

  /// Skips what it cannot list, because the transfer neither sends nor deletes that.
  private static func walk(_ path: String, for review: inout PatternReview) {
    guard review.needsEntries(of: []), let tree = try? RootedDirectory(directory: path)
    else { return }
    var directories: [[UInt8]] = [[]]
    while let directory = directories.popLast() {
      guard review.needsEntries(of: directory), let entries = try? tree.entries(in: directory) else {
        continue
      }
      for (entry, _) in entries {
        review.note(entry)
        if DirectoryKey.isDirectory(entry) { directories.append(entry) }
      }
    }
  }

  /// The ways in which a pattern may begin with the directory itself: as a shell completes it.
  package static func spellings(of path: String) -> [String] {
    var paths = [path, PathText.resolved(path)]
    if !path.hasPrefix("/") {
      let shell = getenv("PWD").map { String(cString: $0) }
      for case let directory? in [shell, PathText.resolved(".")] { paths.append("\(directory)/\(path)") }
    }
    var found: [String] = []
    for case let path? in paths {
      let names = path.split(separator: "/").filter { $0 != "." }
      guard let last = names.last else { continue }
      for relative in [names.joined(separator: "/") + "/", "\(last)/"] where !found.contains(relative) {
        found += [relative, "/" + relative]
      }
    }
    return found
  }
}
