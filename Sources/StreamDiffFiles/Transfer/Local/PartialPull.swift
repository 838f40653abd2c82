import Glibc
package import StreamDiffCore

extension Exclusions {
  /// What a pull or a comparison asks the server to leave out.
  /// - Parameter paths: as `PathText` carries them; none selects everything.
  package init(patterns: [String], paths: [String]) throws(ClientFailure) {
    do { try self.init(sent: patterns) } catch { throw ClientFailure(.refused, "--exclude: \(error)") }
    guard !paths.isEmpty else { return }
    let selection: PathSelection
    do { selection = try PathSelection(paths.map(PathText.bytes)) } catch {
      throw ClientFailure(.refused, "--path: \(error)")
    }
    if let path = selection.paths.first(where: {
      contains($0 + [UInt8(ascii: "/")]) && (!hasExceptions || contains($0))
    }) {
      throw ClientFailure(.refused, "--path \(printable(path)) is excluded too: omit one of the two")
    }
    self.selection = selection
  }
}

extension PullOptions {
  package func exclusions() throws(ClientFailure) -> Exclusions {
    try Exclusions(patterns: exclude, paths: paths)
  }
}

/// The checks that keep a pull of some paths from harming the rest of its destination. They block.
extension Exclusions {
  /// Refuses a file or link in the place of a directory above the selection. It is not selected, so it must not be replaced.
  func checkAncestors(in destination: String) throws(ClientFailure) {
    for directory in ancestors where !directory.isEmpty {
      let path = "\(destination)/\(PathText.string(directory.dropLast()))"
      var status = stat()
      guard lstat(PathText.cString(path), &status) == 0, !status.isDirectory else { continue }
      throw ClientFailure(
        .refused,
        "--path leads through \(printable(PathText.bytes(path))), which is a file or a link. If the keyspace has a link "
          + "there, give the path of its target; if it has a directory, remove this entry"
      )
    }
  }

  /// Some entry of a local tree that is neither selected nor matched by a pattern; `nil` without a selection.
  package func unselectedEntry(in destination: String) throws(FileError) -> [UInt8]? {
    guard let selection, PathText.exists(destination) else { return nil }
    var patterns = self
    patterns.selection = nil
    let tree = try RootedDirectory(directory: destination)
    for directory in ancestors {
      guard let status = try? tree.status(of: directory), status.isDirectory else { continue }
      for name in try tree.names(in: directory) where !TemporaryName.matches(name) {
        let isDirectory = try tree.status(of: directory + name).isDirectory
        let path = directory + name + (isDirectory ? [UInt8(ascii: "/")] : [])
        if !selection.includes(path), !patterns.contains(path) { return path }
      }
    }
    return nil
  }

  private var ancestors: [[UInt8]] { (selection?.ancestors ?? []).inKeyOrder() }
}
