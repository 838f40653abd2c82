import Dispatch
import Glibc
import StreamDiffCore

/// The directory or file that the last push has sent, as a candidate for the base of the next one.
struct FormerSource: Sendable {
  private struct ChangedPiece: Sendable {
    let entry: DirectoryEntry
    let piece: FileContent.Piece

    var place: Range<Int> { Int(piece.offset)..<Int(piece.offset) + piece.length }
  }

  let record: SourceRecord
  /// Has no `watched` tree.
  let options: ScanOptions

  /// Estimates what a patch to `source` would save, from the record, a few pieces and the statuses of the files.
  /// - Returns: the pinned location, if it is worth a scan.
  /// - Throws: `Fallback`, or `CancellationError`.
  func location(asBaseOf source: DirectorySource) async throws -> TreeLocation {
    guard !BasePolicy.isMostlyNew(bytes: source.fileBytes, formerly: record.bytes) else {
      throw Fallback.littleResemblance
    }
    let (changes, pieces) = await FileThreads.run { self.changes(in: source.content) }
    try BasePolicy.check(changes, entries: source.files, uncachedBytes: 0)
    // A mount that hangs must hold neither the push nor one of its few `FileThreads`.
    let outcome = AsyncCondition<Result<TreeLocation, Fallback>?>(nil)
    DispatchQueue.global().async {
      let result = Result { try inspect(pieces, of: source, changes) }
      outcome.update { $0 = result.mapError { $0 as? Fallback ?? .baseGone } }
    }
    let timer = Task {
      try await Task.sleep(for: BasePolicy.timeout(entries: source.files))
      outcome.update { $0 = $0 ?? .failure(.baseUnresponsive) }
    }
    defer { timer.cancel() }
    return try await outcome.waitUnlessCancelled { $0 }.get()
  }

  /// The base for a push from the same path as the last one: the source without its new large files. That pays if they resemble
  /// the large files that stay, as the next checkpoint does. Blocks.
  /// - Throws: `Fallback`.
  func stayingFiles(of source: DirectorySource) throws -> DirectorySource {
    let former = Set(record.largeFiles.map(\.path))
    let added = source.content.entries.filter {
      $0.file?.size ?? 0 >= BasePolicy.largeFileBytes && !former.contains($0.path)
    }
    let staying = record.largeFiles.filter { source.content.entry($0.path)?.file?.size == $0.size }
    guard !added.isEmpty, !staying.isEmpty else { throw Fallback.baseOverwritten }
    var (changes, pieces) = changes(in: source.content) { !former.contains($0.path) }
    let tree = try RootedDirectory(opening: source.location)
    changes.patchable *= movedShare(of: pieces, in: tree, changes, among: staying, of: tree)
    guard (try? BasePolicy.check(changes, entries: 0, uncachedBytes: 0)) != nil else {
      throw Fallback.baseOverwritten
    }
    // A directory without any former large file is probably new as well. If not, it only stays out of the patch.
    let directories = Set(added.flatMap { BytePath($0.path).parents })
      .subtracting(former.flatMap { BytePath($0).parents })
    let inside = source.content.entries.map(\.path).filter {
      directories.contains($0) || !directories.isDisjoint(with: BytePath($0).parents)
    }
    return source.removing(Set(added.map(\.path) + inside))
  }

  /// - Parameter isPatchable: selects among the large files.
  /// - Returns: the changes if all those in large files are patchable, and a sample of the latter.
  private func changes(in content: DirectoryContent, isPatchable: (DirectoryEntry) -> Bool = { _ in true })
    -> (BasePolicy.Changes, [ChangedPiece])
  {
    var sample = record.pieces
    var changes = BasePolicy.Changes()
    var pieces: [ChangedPiece] = []
    for entry in content.entries {
      guard let file = entry.file else { continue }
      for piece in file.pieces where sample.add(piece.digest) {
        changes.bytes += Double(piece.length) * sample.weight
        guard file.size >= BasePolicy.largeFileBytes, isPatchable(entry) else { continue }
        changes.patchable += Double(piece.length) * sample.weight
        pieces.append(ChangedPiece(entry: entry, piece: piece))
      }
    }
    return (changes, pieces)
  }

  private static func spread(_ count: Int, over pieces: [ChangedPiece]) -> [ChangedPiece] {
    let count = min(pieces.count, count)
    return (0..<count).map { pieces[$0 * pieces.count / count] }
  }

  /// The share of the changed pieces that resemble any part of some old files.
  private func movedShare(
    of pieces: [ChangedPiece], in new: RootedDirectory, _ changes: BasePolicy.Changes,
    among files: [SourceRecord.File], of old: RootedDirectory
  ) -> Double {
    guard changes.patchable >= Double(Fallback.notableBytes),
      let sample = MovedSample(
        available: pieces.count, changedBytes: changes.patchable,
        oldSizes: files.map { Int(min($0.size, 1 << 44)) })
    else { return 0 }
    let values = Self.spread(sample.pieceCount, over: pieces).map {
      (try? Self.read($0.place, of: new.file($0.entry.path))) ?? []
    }
    return sample.share(of: values) { (try? Self.read($1, of: old.file(files[$0].path))) ?? [] }
  }

  private func inspect(_ pieces: [ChangedPiece], of source: DirectorySource, _ changes: BasePolicy.Changes)
    throws -> TreeLocation
  {
    let path = PathText.string(record.path)
    let location = try
      (record.fileName.map { try TreeLocation(file: path, named: $0) }
      ?? TreeLocation(directory: path)).pinned().copying(source.location.copiedLinks)
    let old = try RootedDirectory(opening: location)
    let new = try RootedDirectory(opening: source.location)
    if let name = record.fileName { _ = try old.status(of: name) }
    let removed = record.largeFiles.filter { source.content.entry($0.path) == nil }
    let probes = Self.spread(BasePolicy.probes, over: pieces)
    let edits = probes.count { (try? isEdit($0, in: new, of: old, removed: removed)) == true }
    var share = Double(edits) / Double(probes.count)
    if share < 0.5 {
      let few = Self.spread(DeflateResemblance.probes, over: pieces)
      let streams = few.count { (try? isEditedStream($0, in: new, of: old, removed: removed)) == true }
      share = max(share, Double(streams) / Double(few.count))
    }
    if share < 0.5 {
      share = max(share, movedShare(of: pieces, in: new, changes, among: record.largeFiles, of: old))
    }
    var changes = changes
    changes.patchable *= share
    try BasePolicy.check(changes, entries: source.files, uncachedBytes: 0)

    let found = try DirectoryWalk(old, options).found
    let cached =
      location.file == nil ? ScanCacheFile(of: path, options, copiesLinks: old.followsLinks)?.load() : nil
    let known = cached?.knownEntries(among: found)
    let uncached = found.indices.reduce(UInt64(0)) { $0 &+ (known?[$1] == nil ? found[$1].bytes : 0) }
    try BasePolicy.check(changes, entries: found.count, uncachedBytes: uncached)
    return location
  }

  /// The old file of the same path, or else the removed file of the nearest size.
  private func origin(of changed: ChangedPiece, in old: RootedDirectory, removed: [SourceRecord.File]) throws
    -> OpenFile?
  {
    let path = changed.entry.path
    let size = changed.entry.file?.size ?? 0
    func distance(_ file: SourceRecord.File) -> UInt64 { max(file.size, size) - min(file.size, size) }
    let hasSamePath = record.fileName.map { $0 == path } ?? ((try? old.status(of: path)) != nil)
    let origin = hasSamePath ? path : removed.min(by: { distance($0) < distance($1) })?.path
    return try origin.map { try old.file($0) }
  }

  private func isEditedStream(
    _ changed: ChangedPiece, in new: RootedDirectory, of old: RootedDirectory, removed: [SourceRecord.File]
  ) throws -> Bool {
    let file = try new.file(changed.entry.path)
    let whole = 0..<Int(changed.entry.file?.size ?? 0)
    let head = try Self.read(whole.prefix(FastCDC.average), of: file)[...]
    var hasStreams = try DeflateContainer.hasStreams(head: head) {
      try Self.read(whole.suffix(FastCDC.average), of: file)
    }
    if !hasStreams, let archive = PlainArchive(head: head) {
      let members = try archive.streams { try Self.read($0.clamped(to: whole), of: file)[...] }
      hasStreams = members.contains { $0.overlaps(changed.place) }
    }
    guard hasStreams, let origin = try origin(of: changed, in: old, removed: removed) else { return false }
    let resemblance = DeflateResemblance(
      at: changed.place.lowerBound, newSize: whole.count, oldSize: Int(try origin.status(path: "").st_size))
    return try resemblance.holds(
      between: Self.read(resemblance.newWindow, of: file), and: Self.read(resemblance.oldWindow, of: origin))
  }

  private func isEdit(
    _ changed: ChangedPiece, in new: RootedDirectory, of old: RootedDirectory, removed: [SourceRecord.File]
  ) throws -> Bool {
    guard let file = try origin(of: changed, in: old, removed: removed) else { return false }
    let path = changed.entry.path
    let size = changed.entry.file?.size ?? 0
    let place = changed.place
    let resemblance = Resemblance(
      of: place, newSize: Int(size), oldSize: Int(try file.status(path: "").st_size))
    return try resemblance.holds(
      between: Self.read(place, of: new.file(path)), and: Self.read(resemblance.window, of: file))
  }

  private static func read(_ range: Range<Int>, of file: OpenFile) throws -> [UInt8] {
    try file.bytes(at: UInt64(range.lowerBound), count: range.count)
  }
}

extension SourceRecord {
  /// - Parameter path: where `source` lies, without symbolic links.
  /// - Returns: `nil` for a source that can never pay as a base.
  init?(of source: DirectorySource, at path: String) {
    var largeFiles: [File] = []
    var count = 0
    for entry in source.content.entries {
      guard let file = entry.file else { continue }
      count += file.pieces.count
      if file.size >= BasePolicy.largeFileBytes { largeFiles.append(File(path: entry.path, size: file.size)) }
    }
    guard BasePolicy.isWorthRemembering(largeBytes: largeFiles.reduce(0) { $0 + $1.size }) else { return nil }
    var pieces = PieceSample(ofPieces: count)
    for entry in source.content.entries {
      for piece in entry.file?.pieces ?? [] { pieces.add(piece.digest) }
    }
    self.init(
      root: source.tree.root, path: PathText.bytes(path), fileName: source.location.file?.name,
      bytes: source.fileBytes, largeFiles: largeFiles, pieces: pieces)
  }
}
