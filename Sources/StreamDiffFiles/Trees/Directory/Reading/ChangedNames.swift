import Glibc
import StreamDiffCore

/// Finds a name that has come or gone since the scan of a source, as while a build still creates its files.
///
/// It lists only the directories whose times show a change. Excluded names do not count.
struct ChangedNames {
  private(set) var added: [FoundEntry] = []
  private(set) var firstRemoved: [UInt8]?
  /// The last change of any directory, in Unix nanoseconds.
  private(set) var newestChange: UInt64 = 0

  /// Blocks.
  init(in source: DirectorySource) {
    guard source.location.file == nil, let tree = try? RootedDirectory(opening: source.location) else {
      return
    }
    let unread = Set(source.scanned.unread.map(\.path))
    // The paths that the changed directories have now, and those that changed after the start of the scan.
    var listed: [[UInt8]: Set<[UInt8]>] = [:]
    var recent: Set<[UInt8]> = []
    let inner = source.content.entries.lazy.filter { $0.kind == .directory && !$0.path.isEmpty }
    let directories: [(path: [UInt8], stamp: FileStamp?)] =
      [([], source.scanned.topStamp)] + inner.map { ($0.path, $0.stamp) }
    for directory in directories where !unread.contains(directory.path) {
      // A directory that is gone shows in the list of its parent.
      guard let status = try? tree.directStatus(of: directory.path) else { continue }
      let stamp = FileStamp(status)
      newestChange = max(newestChange, stamp.changed)
      guard stamp.changed >= source.recentTime || stamp != directory.stamp,
        let names = try? tree.names(in: directory.path)
      else { continue }
      listed[directory.path] = Set(names.map { directory.path + $0 })
      if stamp.changed >= source.start { recent.insert(directory.path) }
    }
    guard !listed.isEmpty else { return }
    added = Self.added(among: listed.values.flatMap(\.self), to: source, in: tree, unread: unread)
    firstRemoved = Self.firstRemoved(from: source, in: tree, listed: listed, recent: recent)
  }

  private static func added(
    among paths: [[UInt8]], to source: DirectorySource, in tree: RootedDirectory, unread: Set<[UInt8]>
  ) -> [FoundEntry] {
    var walk = DirectoryWalk(source.options)
    return paths.compactMap { path in
      let forms = [path, path + [UInt8(ascii: "/")]]
      let isNew = forms.allSatisfy { source.scanned.content.entry($0) == nil && !unread.contains($0) }
      return isNew ? try? walk.look(at: path, in: tree) : nil
    }
  }

  /// A file that another one has replaced under its name counts too.
  private static func firstRemoved(
    from source: DirectorySource, in tree: RootedDirectory, listed: [[UInt8]: Set<[UInt8]>],
    recent: Set<[UInt8]>
  ) -> [UInt8]? {
    for entry in source.content.entries where !entry.path.isEmpty {
      let path = BytePath(entry.path).withoutSlash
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
