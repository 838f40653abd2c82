import StreamDiffCore

/// A `Restoration`, with the fingerprints by which a push asks its receiver for the files.
package struct RestoredFiles: Sendable {
  /// The root of the version that has the files.
  let root: Digest
  /// The paths that the patch against a local base must leave alone.
  let paths: Set<[UInt8]>
  private let unchanged: [PatchFootprint.Entry]
  private let outdated: [PatchFootprint.Entry]

  /// - Parameters:
  ///   - records: that version's records of the paths at which it differs from the source.
  ///   - base: a local base. If it has the old content of an edited file, its patch brings that file.
  package init(
    _ restoration: Restoration, from root: Digest, records: [[UInt8]: DirectoryRecord],
    source: (_ path: [UInt8]) -> DirectoryRecord?, base: (any SyncSource)?
  ) {
    self.root = root
    unchanged = restoration.unchanged.compactMap { path in
      source(path).map { Self.entry($0.encode(), at: path) }
    }
    let local = base.map { RootPatchContent(source: $0) }
    outdated = records.map { Self.entry($1.encode(), at: $0) }.filter { entry in
      guard restoration.edited.contains(entry.path),
        let record = try? local?.value(of: DirectoryKey.record(entry.path))
      else { return true }
      return Self.entry(record, at: entry.path) != entry
    }
    paths = restoration.unchanged.union(outdated.map(\.path)).union(restoration.oldNames.keys)
  }

  /// A resumed draft may have the new content of an outdated file already, so it gets only the unchanged ones.
  func entries(for receiver: Hello) -> [PatchFootprint.Entry] {
    receiver.draft == .resumed ? unchanged : unchanged + outdated
  }

  private static func entry(_ record: [UInt8], at path: [UInt8]) -> PatchFootprint.Entry {
    let (fingerprint, size) = PatchFootprint.describe(record.span.bytes, at: path)
    return PatchFootprint.Entry(path: path, before: fingerprint, oldBytes: size)
  }
}
