import StreamDiffCore

/// The directories whose files a `SpareTree` has all linked. While a directory and its copy keep their stamps, they have the
/// same files, so a comparison of the two trees need not list them.
struct LinkedDirectories: Sendable {
  struct Pair: Sendable {
    let original: FileStamp
    let copy: FileStamp
    /// Those of the original, including the ones that the copy lacks.
    let subdirectories: [[UInt8]]
  }

  var pairs: [[UInt8]: Pair] = [:]

  /// Blocks.
  /// - Returns: `nil` unless `copy` is known to have each file of this directory.
  func subdirectories(of path: [UInt8], in original: RootedDirectory, linkedTo copy: RootedDirectory?)
    -> [[UInt8]]?
  {
    guard let pair = pairs[path], (try? original.directStatus(of: path)).map(FileStamp.init) == pair.original,
      (try? copy?.directStatus(of: path)).map(FileStamp.init) == pair.copy
    else { return nil }
    return pair.subdirectories
  }
}
