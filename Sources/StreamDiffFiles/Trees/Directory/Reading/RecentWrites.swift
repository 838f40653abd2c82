import StreamDiffCore

/// The files that an ordinary push has read before their writers had finished.
///
/// The scan notices a file that is open for writing. A writer that opens its file again for each write, or that belongs to
/// another user, shows only by a later change.
struct RecentWrites: Sendable {
  /// Only the most recently changed files are examined for that, so that the push of a fresh build takes no longer.
  static let examinedFiles: Int = 256

  /// The paths of the files that are still open for writing, or that have changed since they were read.
  private(set) var unfinished: [[UInt8]] = []
  /// Those of them that are closed, so that it pays to read them again.
  private(set) var rewritten: [[UInt8]] = []

  /// Blocks.
  /// - Parameter examinesNewest: false for a follower, whose next round takes any later change.
  init(in source: DirectorySource, examinesNewest: Bool) {
    let open = source.content.entries.lazy.filter(\.wasOpenForWriting).map(\.path)
    let paths = Set(open).union(examinesNewest ? source.newestFiles : [])
    guard !paths.isEmpty, let tree = try? RootedDirectory(opening: source.location) else { return }
    for entry in paths.sorted(by: { KeyOrder.precedes($0, $1) }).compactMap({ source.content.entry($0) }) {
      let progress = entry.writerProgress(in: tree)
      if progress != .finished { unfinished.append(entry.path) }
      if progress == .rewritten { rewritten.append(entry.path) }
    }
  }
}

extension DirectoryEntry {
  fileprivate enum WriterProgress {
    case finished, open, rewritten
  }

  fileprivate func writerProgress(in tree: RootedDirectory) -> WriterProgress {
    // In this order, a writer that closes the file meanwhile is seen by one test or the other.
    if wasOpenForWriting, (try? tree.file(path))?.isOpenForWriting == true { return .open }
    guard let stamp, let status = try? tree.status(of: path), FileStamp(status).identity == stamp.identity
    else {
      return .finished
    }
    return stamp.hasSameData(as: status) ? .finished : .rewritten
  }
}

extension DirectorySource {
  /// Whether a file is still open for writing, or has changed since it was read. Blocks.
  package func isUnfinished(_ path: [UInt8]) -> Bool {
    guard let entry = content.entry(path), let tree = try? RootedDirectory(opening: location) else {
      return false
    }
    return entry.writerProgress(in: tree) != .finished
  }
}
