import StreamDiffCore

/// The content from which a pull asks for patches: its destination, perhaps without the files that no pull has written.
///
/// A layer over the scanned destination hides those files. The result of the patches then differs from the destination by
/// the same operations that a comparison would find, including their deletion.
struct PatchBase: Sendable {
  /// The patches have a path that they do not suit. That is no fault, and the pull continues without them.
  struct UnsuitablePath: Error {}

  private(set) var content: LayeredSource
  private let kind: KeyspaceKind
  private let exclusions: Exclusions
  private let before: ComparedContent
  private var hiddenFiles: Set<[UInt8]>

  /// The entire destination.
  init(_ sink: LocalSink, without exclusions: Exclusions) {
    content = LayeredSource(sink.scanned)
    (kind, self.exclusions, before) = (sink.kind, exclusions, sink.before)
    hiddenFiles = before.keptFiles?.unopened ?? []
  }

  /// The part of a directory that its last pull has left there. Blocks.
  /// - Returns: `nil` if that is all of it, or is unknown.
  init?(reducing sink: LocalSink, without exclusions: Exclusions) throws {
    guard case .directory(let directory) = sink, let (added, former) = directory.departures() else {
      return nil
    }
    self.init(sink, without: exclusions)
    let scanned = content
    var writer = ChangeLayerWriter(over: scanned.layer, in: directory.spool)
    var hash = SHA256()
    for entry in added {
      var keys: [[UInt8]] = []
      entry.forEachRecord(using: &hash) { keys.append($0.key) }
      for key in keys { try writer.delete(key) }
    }
    for entry in former {
      let value = entry.record.encode()
      try writer.put(
        DigestRecord(key: DirectoryKey.record(entry.path), value: value, using: &hash), value: value)
    }
    content = try scanned.adding(&writer)
    hiddenFiles.formUnion(added.lazy.filter { $0.kind == .file }.map(\.path))
  }

  /// Checks a key that a patch changes. The pull must not write an excluded path, and need not fetch a file that it may
  /// have already, for example because it was pushed from here.
  /// - Parameter isPartial: whether the result may lack changes.
  /// - Returns: whether to make the change.
  /// - Throws: `UnsuitablePath`.
  func admits(_ key: [UInt8], isPartial: Bool) throws -> Bool {
    let maySplitDatabase = isPartial && before.keptFiles != nil
    guard !exclusions.isEmpty || !hiddenFiles.isEmpty || maySplitDatabase else { return true }
    let path = kind == .directory ? Array(DirectoryKey.path(of: key)) : key
    let isExcluded = exclusions.contains(path)
    if hiddenFiles.contains(path) || isExcluded && !isPartial { throw UnsuitablePath() }
    // A database and its logs must change in one round.
    if maySplitDatabase, !isExcluded, DirectoryKey.isRecord(key),
      SQLiteUnit.database(ofSideFile: path) != nil
        || SQLiteLog.suffixes.contains(where: { before.entry(path + $0.utf8) != nil })
    {
      throw UnsuitablePath()
    }
    return !isExcluded
  }
}
