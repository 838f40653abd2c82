import Glibc
import StreamDiffCore
import Synchronization

/// The files that a destination had before a pull, found by their content. A new file with such content needs no writes
/// if it takes over the inode of a file that the pull removes or replaces. Otherwise it is a local copy.
final class OriginalFiles {
  /// A new file under a temporary name.
  struct Reuse {
    let temporary: UInt64
    /// The file is an original whose mode or attributes differ. They are set once it has its new name, so that a failure
    /// leaves the old name as it was.
    let needsMetadata: Bool
    /// The stamp of the original whose inode the file shares; `nil` for a copy.
    var linkedStamp: FileStamp?
  }

  let suspects: SuspectFiles
  let spareNames: SpareNames = SpareNames()
  /// Counts the copies of these files, and the pieces that new files get beside them.
  let assembled = AssemblyMeter()
  /// The files that the pull is expected to remove or replace; `nil` if they are unknown.
  var leaving: Set<[UInt8]>?
  /// Gives a moved file a new modification time, which HTTP caches go by, unless it is large and its name is new.
  var copiesMovedFiles = false

  private let scanned: DirectoryContent
  private let tree: RootedDirectory
  private let partialFiles: PartialFiles
  private let metadata: MetadataWriter
  private lazy var index = scanned.contentIndex
  /// The content keys of the expected leavers, by their paths and by their first pieces or pages.
  private lazy var leavers: (byPath: [[UInt8]: Int], byBeginning: [Digest: Int]) = {
    var (byPath, byBeginning): ([[UInt8]: Int], [Digest: Int]) = ([:], [:])
    let known = leaving?.inKeyOrder().compactMap { scanned.entry($0) }
    for entry in known.map(PagedArray.init) ?? scanned.entries {
      guard let key = entry.contentKey, let first = entry.file?.listing.beginning else { continue }
      (byPath[entry.path], byBeginning[first]) = (key, key)
    }
    return (byPath, byBeginning)
  }()
  /// By content key, the expected leavers that have not been found changed.
  private var donors: [Int: [DirectoryEntry]] = [:]
  /// By content key, the files whose inodes this round can still hand over.
  private var unclaimed: [Int: ArraySlice<DirectoryEntry>] = [:]
  /// Inodes with several names of which one stays or is new; computed on demand in each round.
  private var claimedInodes: Set<FileStamp.Identity>?

  init(
    _ scanned: DirectoryContent, _ tree: RootedDirectory, _ partialFiles: PartialFiles,
    _ metadata: MetadataWriter, _ suspects: SuspectFiles
  ) {
    self.scanned = scanned
    self.tree = tree
    self.partialFiles = partialFiles
    self.metadata = metadata
    self.suspects = suspects
  }

  private func files(with key: Int) -> [DirectoryEntry] {
    index.paths(with: key).compactMap { scanned.entry($0) }
  }

  func hasContent(_ key: Int) -> Bool { index.count(of: key) > 0 }

  /// The content keys of files under other paths that may have grown into `content` before they were rotated to `path`.
  func predecessors(of content: DirectoryRecord.Content, at path: [UInt8]) -> [Int] {
    guard !scanned.entries.isEmpty, let first = content.beginning else { return [] }
    let keys = [leavers.byBeginning[first]] + RotatedName.origins(of: path).map { leavers.byPath[$0] }
    return keys.compactMap(\.self).filter { $0 != leavers.byPath[path] }
  }

  /// Whether the content stays under one of its old names.
  func keepsContent(_ key: Int, isLeaving: ([UInt8]) -> Bool) -> Bool {
    files(with: key).contains { spareNames[$0.path] == nil && !isLeaving($0.path) && status(of: $0) != nil }
  }

  func location(of file: DirectoryEntry) -> [UInt8] { spareNames[file.path] ?? file.path }

  /// - Returns: `nil` if the file is gone or was written to since the scan.
  func status(of file: DirectoryEntry) -> stat? {
    guard let status = try? tree.status(of: location(of: file)), file.stamp?.hasSameData(as: status) == true
    else { return nil }
    return status
  }

  /// Finds an unchanged file with the record's content that is expected to leave.
  func donor(for record: DirectoryRecord) -> DirectoryEntry? {
    guard let key = record.content.key, hasContent(key) else { return nil }
    if donors[key] == nil { donors[key] = files(with: key).filter { leaving?.contains($0.path) ?? true } }
    while let file = donors[key]?.last {
      if file.file?.listing == record.content, status(of: file) != nil { return file }
      donors[key]?.removeLast()
    }
    return nil
  }

  /// Makes the file of `entry` under a temporary name. Call `endRound` after the last one.
  ///
  /// - Parameters:
  ///   - replaces: whether the path has an old file.
  ///   - isLeaving: whether this round removes or replaces a path.
  /// - Returns: `nil` if no original can be used after all.
  func reuse(for entry: DirectoryEntry, replaces: Bool, isLeaving: ([UInt8]) -> Bool) throws -> Reuse? {
    guard let key = entry.contentKey else { return nil }
    if unclaimed[key] == nil {
      unclaimed[key] = files(with: key).filter { spareNames[$0.path] != nil || isLeaving($0.path) }[...]
    }
    let mustCopy =
      copiesMovedFiles && entry.attributes == nil && (replaces || entry.file?.size ?? 0 < 64 << 20)
    if !mustCopy, let file = unclaimed[key]?.popFirst(),
      let reuse = link(file, as: entry, replaces, isLeaving)
    {
      return reuse
    }
    return try copy(entry, replaces: replaces).map { Reuse(temporary: $0, needsMetadata: false) }
  }

  func endRound() {
    unclaimed = [:]
    claimedInodes = nil
  }

  private func link(
    _ file: DirectoryEntry, as entry: DirectoryEntry, _ replaces: Bool, _ isLeaving: ([UInt8]) -> Bool
  ) -> Reuse? {
    guard file.file?.listing == entry.file?.listing, let status = status(of: file),
      !suspects.contains(file.path) || hasScannedContent(file),
      metadata.canMove(location(of: file), status, to: entry, replaces: replaces)
    else { return nil }
    let needsMetadata = !metadata.isCurrent(file, for: entry.record)
    // Other names may lie outside the destination.
    if needsMetadata, status.st_nlink > 1 || geteuid() != 0 && geteuid() != status.st_uid { return nil }
    // An archive says which names share an inode.
    if entry.attributes != nil, status.st_nlink > 1 {
      if claimedInodes == nil {
        claimedInodes = Set(scanned.entries.filter { !isLeaving($0.path) }.compactMap { $0.stamp?.identity })
      }
      guard claimedInodes?.insert(FileStamp(status).identity).inserted == true else { return nil }
    }
    guard let temporary = try? partialFiles.link(location(of: file), beside: entry.path) else { return nil }
    return Reuse(temporary: temporary, needsMetadata: needsMetadata, linkedStamp: file.stamp)
  }

  private func hasScannedContent(_ file: DirectoryEntry) -> Bool {
    var reader = PieceReader(tree)
    for piece in file.file?.pieces ?? [] {
      do { try reader.read(piece, of: location(of: file)) { _ in } } catch { return false }
    }
    return true
  }

  private func copy(_ entry: DirectoryEntry, replaces: Bool) throws -> UInt64? {
    guard let donor = donor(for: entry.record), let content = donor.file else { return nil }
    let path = entry.path
    var assembly: FileAssembly?
    do {
      let copy = try FileAssembly(
        path, record: entry.record, old: (content, location(of: donor)), partialFiles: [], tree: tree,
        meter: assembled
      ) { [partialFiles] items throws(FileError) in try partialFiles.open(path, items, []) }
      assembly = copy
      _ = try copy.finish()
      try metadata.finish(file: copy, replaces: replaces)
      return copy.target?.temporary
    } catch let error as FileError {
      if let target = assembly?.target { partialFiles.remove(target.temporary, of: path) }
      guard error.concernsOneEntry(path) else { throw error }
      if error.code == .changed, let key = entry.contentKey {
        suspects.note(donor.path)
        donors[key]?.removeLast()
      }
      return nil
    }
  }
}

/// The names under which the files that were set aside can be read, by their old paths. A patch that is being written may still
/// read them, from another thread.
final class SpareNames: Sendable {
  /// Files with equal content share one spare name, which is the inode of the first.
  private let names: Mutex<[[UInt8]: (spare: [UInt8], isOwn: Bool)]> = Mutex([:])

  /// The spare name of this very file.
  subscript(_ path: [UInt8]) -> [UInt8]? { names.withLock { $0[path] }.flatMap { $0.isOwn ? $0.spare : nil } }

  func name(withContentOf path: [UInt8]) -> [UInt8]? { names.withLock { $0[path]?.spare } }

  func note(_ path: [UInt8], isSetAsideAs spare: [UInt8]) { names.withLock { $0[path] = (spare, true) } }

  func note(_ path: [UInt8], hasContentOf spare: [UInt8]) {
    names.withLock { if $0[path] == nil { $0[path] = (spare, false) } }
  }
}

/// The files of a destination in which a read did not find the scanned bytes. The scan cache may be wrong about them.
final class SuspectFiles: Sendable {
  private let paths = Mutex<Set<[UInt8]>>([])

  var all: Set<[UInt8]> { paths.withLock { $0 } }

  func note(_ path: [UInt8]) { paths.withLock { _ = $0.insert(path) } }
  func contains(_ path: [UInt8]) -> Bool { paths.withLock { $0.contains(path) } }
}

extension DirectoryRecord.Content {
  /// The digest of a file's first piece or page.
  fileprivate var beginning: Digest? {
    guard case .file(_, _, let items) = self else { return nil }
    return items.first?.digest
  }
}

extension DirectoryEntry {
  /// See `DirectoryRecord.Content.key`.
  var contentKey: Int? { file?.listing.key }
}
