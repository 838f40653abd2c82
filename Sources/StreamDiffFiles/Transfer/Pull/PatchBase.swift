import StreamDiffCore

/// The content from which a pull asks for patches: its destination, perhaps without the files that no pull has written.
///
/// A layer over the scanned destination hides those files. The result of the patches then differs from the destination by
/// the same operations that a comparison would find, including their deletion.
///
/// The scan still reads the hidden files, so a user should exclude large ones that keep changing.
struct PatchBase: Sendable {
  /// The patches have a path that they do not suit. That is no fault, and the pull continues without them.
  struct UnsuitablePath: Error {}

  let content: LayeredSource
  private let kind: KeyspaceKind
  private let exclusions: Exclusions
  private var hiddenFiles: Set<[UInt8]> = []

  /// The entire destination.
  init(_ sink: LocalSink, without exclusions: Exclusions) {
    content = LayeredSource(sink.scanned)
    (kind, self.exclusions) = (sink.kind, exclusions)
  }

  /// The part of a directory that its last pull has left there. Blocks.
  /// - Returns: `nil` if that is all of it, or is unknown.
  init?(reducing sink: LocalSink, without exclusions: Exclusions) throws {
    guard case .directory(let directory) = sink, let (added, former) = directory.departures() else {
      return nil
    }
    let scanned = LayeredSource(sink.scanned)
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
    (kind, self.exclusions) = (.directory, exclusions)
    hiddenFiles = Set(added.lazy.filter { $0.kind == .file }.map(\.path))
  }

  /// Checks a key that a patch changes. The pull must not write an excluded path, and need not fetch a file that it may
  /// have already, for example because it was pushed from here.
  /// - Parameter isPartial: whether the result may lack changes.
  /// - Returns: whether to make the change.
  /// - Throws: `UnsuitablePath`.
  func admits(_ key: [UInt8], isPartial: Bool) throws -> Bool {
    guard !exclusions.isEmpty || !hiddenFiles.isEmpty else { return true }
    let path = kind == .directory ? Array(DirectoryKey.path(of: key)) : key
    let isExcluded = exclusions.contains(path)
    if hiddenFiles.contains(path) || isExcluded && !isPartial { throw UnsuitablePath() }
    return !isExcluded
  }
}
