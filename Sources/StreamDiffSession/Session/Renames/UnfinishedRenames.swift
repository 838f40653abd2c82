import StreamDiffCore

/// The large files that a partial patch would delete. If the patch leaves out the new name of one, that file must stay until
/// the comparison, which could otherwise not take the content from it.
package struct UnfinishedRenames: Sendable {
  /// A patch that leaves out more files is not searched, because a pull reads each record from its source.
  package static let maximumOmitted: Int = 1024

  /// For the pages or pieces in each record, the path of that file.
  private var owners: [Digest: [UInt8]] = [:]
  /// The files that must stay.
  package private(set) var needed: Set<[UInt8]> = []

  package init() {}

  package var isEmpty: Bool { owners.isEmpty }

  package mutating func add(deleted path: [UInt8], _ record: DirectoryRecord) {
    guard record.size >= PatchFootprint.leastBytes, case .file(_, _, let items) = record.content else {
      return
    }
    for item in items { owners[item.digest] = path }
  }

  /// Takes the source's record of a path that the patch leaves out.
  package mutating func add(omitted record: DirectoryRecord) {
    guard case .file(_, _, let items) = record.content else { return }
    let shared = items.compactMap { owners[$0.digest] }
    if 2 * shared.count >= items.count { needed.formUnion(shared) }
  }
}

extension PatchFootprint {
  /// The new paths whose content the receiver has only in files that the patch cannot read, as when the base is a release
  /// behind. A comparison takes that content from there, and a patch would send it.
  func newNames(among links: [Renames.Link], outOfReachWithout omitted: Set<[UInt8]>) -> Set<[UInt8]> {
    guard !links.isEmpty else { return [] }
    let readable = Set((entries + unchanged).lazy.filter { $0.before != nil }.map(\.path)).subtracting(
      omitted)
    let reachable = links.filter { readable.contains($0.remote) }.map(\.local)
    let added = entries.lazy.filter { $0.before == nil }.map(\.path)
    return Set(links.map(\.local)).subtracting(reachable).intersection(added)
  }

  /// The deleted files of the base that a push must leave out of its patch, beside `omitted`. Blocks.
  func unfinishedRenames(omitting omitted: Set<[UInt8]>, from base: any SyncSource, to source: any SyncSource)
    throws
    -> Set<[UInt8]>
  {
    let missed = entries.filter { !$0.isDeleted && omitted.contains($0.path) }.map(\.path)
    guard (1...UnfinishedRenames.maximumOmitted).contains(missed.count) else { return [] }
    var renames = UnfinishedRenames()
    for entry in entries
    where entry.isDeleted && entry.oldBytes >= Self.leastBytes && !omitted.contains(entry.path) {
      try base.readDirectoryRecords([entry.path]) { renames.add(deleted: entry.path, $0) }
    }
    if !renames.isEmpty { try source.readDirectoryRecords(missed) { renames.add(omitted: $0) } }
    return renames.needed
  }
}
