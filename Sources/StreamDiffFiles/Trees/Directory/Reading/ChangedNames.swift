import Glibc
import StreamDiffCore

/// Finds a name that has come or gone since the scan of a source, as while a build still creates its files.
///
/// It lists only the directories whose times show a change. Excluded names do not count.
struct ChangedNames {
  /// Some file systems round their times to two seconds. In nanoseconds.
  private static let timeSlack: UInt64 = 2_000_000_000

  private(set) var example: [UInt8]?
  /// The last change of any directory, in Unix nanoseconds.
  private(set) var newestChange: UInt64 = 0

  /// Blocks.
  /// - Parameter start: when the scan began, in Unix nanoseconds.
  init(in source: DirectorySource, scannedFrom start: UInt64) {
    guard source.location.file == nil, let tree = try? RootedDirectory(opening: source.location) else {
      return
    }
    let since = start - min(start, Self.timeSlack)
    let unread = Set(source.unread.map(\.path))
    // The paths that the changed directories have now, and those that changed after the start of the scan.
    var listed: [[UInt8]: Set<[UInt8]>] = [:]
    var recent: Set<[UInt8]> = []
    let inner = source.content.entries.lazy.filter { $0.kind == .directory && !$0.path.isEmpty }
    let directories: [(path: [UInt8], stamp: FileStamp?)] = [([], nil)] + inner.map { ($0.path, $0.stamp) }
    for directory in directories where !unread.contains(directory.path) {
      // A directory that is gone shows in the list of its parent.
      guard let status = try? tree.status(of: directory.path) else { continue }
      let stamp = FileStamp(status)
      newestChange = max(newestChange, stamp.changed)
      guard stamp.changed >= since || stamp != directory.stamp,
        let names = try? tree.names(in: directory.path)
      else { continue }
      listed[directory.path] = Set(names.map { directory.path + $0 })
      if stamp.changed >= start { recent.insert(directory.path) }
    }
    example =
      Self.firstAdded(among: listed.values.flatMap(\.self), to: source, in: tree, unread: unread)
      ?? Self.firstRemoved(from: source, in: tree, listed: listed, recent: recent)
  }

  private static func firstAdded(
    among paths: [[UInt8]], to source: DirectorySource, in tree: RootedDirectory, unread: Set<[UInt8]>
  ) -> [UInt8]? {
    var walk = DirectoryWalk(source.options)
    for path in paths where source.content.entry(path) == nil {
      let asDirectory = path + [UInt8(ascii: "/")]
      guard source.content.entry(asDirectory) == nil, !unread.contains(path), !unread.contains(asDirectory)
      else { continue }
      if (try? walk.look(at: path, in: tree)) != nil { return path }
    }
    return nil
  }

  /// A file that another one has replaced under its name counts too.
  private static func firstRemoved(
    from source: DirectorySource, in tree: RootedDirectory, listed: [[UInt8]: Set<[UInt8]>],
    recent: Set<[UInt8]>
  ) -> [UInt8]? {
    for entry in source.content.entries where !entry.path.isEmpty {
      let path = entry.kind == .directory ? Array(entry.path.dropLast()) : entry.path
      let parent = Array(path.dropLast(BytePath(path).name.count))
      guard let paths = listed[parent] else { continue }
      guard paths.contains(path) else { return path }
      guard entry.kind == .file, recent.contains(parent), let stamp = entry.stamp,
        let status = try? tree.status(of: path)
      else { continue }
      if FileStamp(status).identity != stamp.identity { return path }
    }
    return nil
  }
}
