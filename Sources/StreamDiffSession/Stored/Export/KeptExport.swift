import Glibc
import StreamDiffCore

/// An earlier export that a new one did not overwrite, because it may hold data that the new one lacks.
///
/// It is kept if it is newer, is from another history, has a damaged index, or has a keyspace that is now missing or
/// empty. A scheduled job also runs against an empty or damaged server, and must not destroy the last good copy. Other
/// losses, such as the deletion of most entries, go unnoticed.
public struct KeptExport: Hashable, Sendable {
  private static let maximumNames = 1000

  /// The name that the earlier file has now.
  public let path: String
  public let reason: String

  /// Gives the file at `path` an unused name, unless `export` supersedes it. Blocks.
  /// - Returns: `nil` if the file may be replaced, or does not exist.
  package static func keep(_ path: String, unlessSupersededBy export: ExportContent) throws(FileError)
    -> KeptExport?
  {
    var status = stat()
    guard stat(path, &status) == 0, status.st_size > 0 else { return nil }
    guard let former = try? ExportReader(path: path) else {
      return KeptExport(path: try addName(path + ".kept", to: path), reason: "it cannot be read")
    }
    let reason = export.reasonToKeep(former.content) { (try? former.hasExpired($0, at: .now)) == true }
    guard let reason else { return nil }
    return KeptExport(
      path: try addName("\(path).kept-\(former.manifest.index.rawValue)", to: path), reason: reason)
  }

  /// Prefers a hard link, so that `path` names a complete export at all times.
  private static func addName(_ stem: String, to path: String) throws(FileError) -> String {
    for number in 1...maximumNames {
      let name = number == 1 ? stem : "\(stem).\(number)"
      if link(path, name) == 0 { return name }
      // Some file systems have no hard links.
      var status = stat()
      guard errno != EEXIST, lstat(name, &status) != 0 else { continue }
      guard rename(path, name) == 0 else { throw .system("keep the earlier export as", path: name) }
      return name
    }
    throw FileError(
      .refused, path: stem, "\(maximumNames) earlier exports are kept under this name: remove some")
  }
}
