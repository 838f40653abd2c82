import StreamDiffCore

/// The files that an ordinary push has read before their writers had finished.
///
/// Sending finds no fault with such a file if it was empty or has only grown. Unlike a release, the push cannot refuse it,
/// because a log stays open.
struct RecentWrites: Sendable {
  /// Only the most recently changed files are examined, so that the push of a fresh build takes no longer.
  static let examinedFiles: Int = 256

  /// The paths of the files that are still open for writing.
  private(set) var open: [[UInt8]] = []
  /// The paths of the files that have changed since they were read, and are closed.
  private(set) var rewritten: [[UInt8]] = []

  /// Blocks.
  /// - Parameter start: when the scan began, in Unix nanoseconds.
  init(in source: DirectorySource, scannedFrom start: UInt64) {
    let since = start - min(start, UInt64(UnfinishedFile.idleTime.seconds * 1e9))
    for entry in source.newestFiles.compactMap({ source.content.entry($0) }) {
      let found = UnfinishedFile(among: [entry], at: source.location, changedSince: since) { _ in .finished }
      guard let file = found else { continue }
      if file.isBeingWritten(trace: { _ in .finished }) {
        open.append(file.path)
      } else {
        rewritten.append(file.path)
      }
    }
  }

  var warning: String? {
    let paths = open + rewritten
    guard let first = paths.first else { return nil }
    let others = paths.count > 1 ? " and \(paths.count - 1) more" : ""
    return "warning: a program is still writing \(printable(first))\(others), so the copy may be incomplete: "
      + "push again when it has finished, or --exclude logs and databases"
  }
}
