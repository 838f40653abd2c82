import Glibc
import StreamDiffCore
import Synchronization

/// Carries the content of a deployment's next tree in memory: from a `SpareTree` to the pull, and from the pull to the seal and
/// the scan cache. A pull finds it in `ScanCache.next`.
package final class NextTreeScan: Sendable {
  /// The scan of a spare tree.
  package struct Prepared: Sendable {
    fileprivate var kept: KeptScan
    fileprivate let exclusions: Exclusions
    /// The names to read again, as `KeptScan.update` takes them.
    fileprivate var changed: [[UInt8]: Bool] = [:]

    /// - Returns: `nil` unless everything can be read.
    package init?(of path: String, _ options: ScanOptions) async {
      guard
        let scan = try? await DirectoryScan.run(TreeLocation(directory: path), options, meter: ScanMeter()),
        scan.unread.isEmpty
      else { return nil }
      exclusions = options.exclusions
      kept = await FileThreads.run { KeptScan(scan, isDestination: true) }
      for entry in scan.content.entries where entry.kind == .file && !entry.isCacheable {
        changed[entry.path] = false
      }
    }
  }

  private struct State {
    var prepared: Prepared?
    var defersSmallFiles: Bool = false
    var unsaved: (content: DirectoryContent, cache: ScanCacheFile)?
  }

  /// A pull may link a larger file under a new name without reading it, and an edit would cost a long second download.
  private static let largestDeferredFile: UInt64 = 1 << 20

  private let state: Mutex<State> = Mutex(State())
  private let synced: Mutex<Set<[UInt8]>> = Mutex([])
  private let replaced: Mutex<(files: [DirectoryEntry], changes: NameChanges)> = Mutex(([], NameChanges()))

  /// The path under which the deployment serves its files.
  let liveTree: String

  package init(replacing liveTree: String) { self.liveTree = liveTree }

  // MARK: Before the pull

  /// - Parameter changed: the names that have changed since `prepared`; `nil` if they are unknown.
  package func expect(_ prepared: Prepared?, changed: [[UInt8]: Bool]?) {
    guard var prepared, let changed else { return }
    prepared.changed.merge(changed) { $0 || $1 }
    state.withLock { [prepared] in $0.prepared = prepared }
  }

  /// Lets the next scan take the prepared stamps of small files for valid. The caller must compare them before anything
  /// uses the tree.
  /// - Returns: `false` if no scan is prepared.
  package func deferSmallFiles() -> Bool {
    state.withLock { state in
      state.defersSmallFiles = state.prepared != nil
      return state.defersSmallFiles
    }
  }

  /// Confirms the prepared scan with one `stat` for each file. It serves only once.
  /// - Returns: `nil` if the tree needs an ordinary scan, for example because a file has been edited.
  func scan(_ location: TreeLocation, _ options: ScanOptions, meter: ScanMeter) async throws -> DirectoryScan?
  {
    let (prepared, defersSmallFiles) = state.withLock { ($0.prepared.take(), $0.defersSmallFiles) }
    let leastBytes = defersSmallFiles ? Self.largestDeferredFile + 1 : 0
    await FileThreads.run { self.save() }
    guard var prepared, prepared.exclusions == options.exclusions, !options.isArchive,
      !options.cache.readsEverything
    else { return nil }
    _ = try await prepared.kept.update(
      prepared.changed, distrusting: [], expecting: WrittenFiles(), in: location, options, meter: meter)
    let scan = prepared.kept.scan
    let (count, parts) = (scan.content.entries.count, FileThreads.count)
    let isIntact = await withTaskGroup(of: Bool.self) { group in
      for part in 0..<parts {
        let range = count * part / parts..<count * (part + 1) / parts
        group.addTask {
          await FileThreads.run {
            Self.haveStamps(scan.content.entries[range], from: leastBytes, in: location)
          }
        }
      }
      var isIntact = true
      for await hasStamps in group where !hasStamps { isIntact = false }
      return isIntact
    }
    return isIntact ? scan : nil
  }

  private static func haveStamps(
    _ entries: some Sequence<DirectoryEntry>, from leastBytes: UInt64, in location: TreeLocation
  ) -> Bool {
    guard let tree = try? RootedDirectory(opening: location) else { return false }
    for entry in entries where entry.kind == .file && entry.stamp?.size ?? .max >= leastBytes {
      guard let status = try? tree.directStatus(of: entry.path), FileStamp(status) == entry.stamp else {
        return false
      }
    }
    return true
  }

  // MARK: After the pull

  /// What the pull has left in the tree, until `save`.
  package var content: DirectoryContent? { state.withLock { $0.unsaved?.content } }

  package func note(_ content: DirectoryContent, for cache: ScanCacheFile) {
    state.withLock { $0.unsaved = (content, cache) }
  }

  /// Notes the files whose data the pull has written and synced.
  package func noteSynced(_ files: Set<[UInt8]>) { synced.withLock { $0 = files } }

  package func takeSyncedFiles() -> Set<[UInt8]> { synced.withLock { exchange(&$0, with: []) } }

  /// See `NameChanges.note`. The current tree has the same file.
  func noteNameChange(after status: stat) { replaced.withLock { $0.changes.note(after: status) } }

  /// Notes the scanned files that the pull has replaced or removed.
  func noteReplaced(_ files: [DirectoryEntry]) { replaced.withLock { $0.files += files } }

  package func takeReplaced() -> (files: [DirectoryEntry], changes: NameChanges) {
    replaced.withLock { exchange(&$0, with: ([], NameChanges())) }
  }

  /// Writes the scan cache, and forgets the scans. Call it before anything else reads the cache or changes a tree. Blocks.
  package func save() {
    guard let (content, cache) = take() else { return }
    cache.save(content)
  }

  /// Forgets the scans, and leaves it to the caller to write the cache.
  package func take() -> (content: DirectoryContent, cache: ScanCacheFile)? {
    state.withLock { exchange(&$0, with: State()) }.unsaved
  }
}
