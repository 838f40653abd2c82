extension ChangedFiles {
  /// Finds the old files that have content of the new file at `path`.
  /// - Returns: the path of its previous version, and those of other files that drop pieces which it gains.
  package mutating func origins(of path: [UInt8]) -> (previous: [UInt8], others: [[UInt8]]) {
    guard let sources = sources(of: path) else { return (path, []) }
    let guess = sources.base.path == path ? similarDeletedFile(to: path) : nil
    return (guess ?? sources.base.path, sources.others.map(\.path))
  }
}
