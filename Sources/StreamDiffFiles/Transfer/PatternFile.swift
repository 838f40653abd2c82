import Glibc
import StreamDiffCore

/// Reads an `ExcludeFile` from disk: the argument of `--exclude-from`, or the ignore file of a release's source.
package enum PatternFile {
  /// - Parameter name: what a message calls the file.
  package static func patterns(at path: String, named name: String) throws(ClientFailure) -> [String] {
    let bytes = try bytes(at: path, named: name, limit: ExcludeFile.maximumBytes)
    do { return try ExcludeFile.patterns(in: bytes) } catch {
      throw ClientFailure(.refused, "\(name), \(error)")
    }
  }

  /// - Throws: `.refused` for a file that cannot be read, or has more than `limit` bytes.
  package static func bytes(at path: String, named name: String, limit: Int) throws(ClientFailure) -> [UInt8]
  {
    func failure() -> ClientFailure {
      ClientFailure(.refused, "\(name): \(String(cString: strerror(errno)))")
    }
    guard let file = fopen(PathText.cString(path), "re") else { throw failure() }
    defer { fclose(file) }
    var bytes = [UInt8](repeating: 0, count: limit + 1)
    let count = fread(&bytes, 1, limit + 1, file)
    guard ferror(file) == 0 else { throw failure() }
    guard count <= limit else {
      throw ClientFailure(.refused, "\(name) is larger than \(ByteSize(UInt64(limit)))")
    }
    return Array(bytes[..<count])
  }

  static func ignoreFile(in directory: String) -> String {
    directory + (directory.hasSuffix("/") ? "" : "/") + ExcludeFile.ignoreFile
  }

  /// The patterns of a directory's ignore file.
  /// - Returns: `nil` if it has none.
  /// - Throws: `.refused` for one that cannot be used, because the release would hold what it was to leave out.
  package static func ignored(in directory: String, notify: (String) -> Void = { _ in }) throws(ClientFailure)
    -> [String]?
  {
    let path = ignoreFile(in: directory)
    let name = printable(PathText.bytes(path))
    var status = stat()
    guard lstat(PathText.cString(path), &status) == 0 else { return nil }
    guard PathText.isFile(path) else {
      throw ClientFailure(
        .refused, "\(name) does not lead to a regular file: replace it by one, or remove it")
    }
    let patterns = try patterns(at: path, named: name)
    let exclusions = try? Exclusions(patterns)
    if let pattern = exclusions?.matchingNoPath {
      throw ClientFailure(
        .refused,
        "\(name): '\(printable(pattern.utf8))' matches nothing: paths begin with the first name in the directory"
      )
    }
    let count = patterns.count == 1 ? "1 pattern" : "\(patterns.count) patterns"
    notify(
      patterns.isEmpty
        ? "\(name) has no patterns, so it excludes nothing" : "using \(count) from \(name)")
    return patterns
  }
}
