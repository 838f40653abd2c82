import StreamDiffCore

/// The values of a directory's keys: records and pages from its scanned entries, and pieces from its files.
struct FileValues {
  typealias Visit = (_ index: Int, _ value: RawSpan) throws -> Void

  /// Adjacent pieces that one call reads: few enough to stay in the cache of a core until they are checked and copied.
  private static let runBytes = 256 << 10

  /// Finds the scanned entry of a path.
  let entry: ([UInt8]) -> DirectoryEntry?
  /// Holds pieces that need not be read again.
  var blocks: ScanBlocks?
  /// Finds the content of a file whose name a directory has taken.
  var spareName: ([UInt8]) -> [UInt8]? = { _ in nil }
  /// Finds the file that holds an entry's content, and where that begins; `nil` for the entry's own path.
  var place: (DirectoryEntry) -> (name: [UInt8], offset: UInt64)? = { _ in nil }

  /// Reads values from the files below `tree`.
  /// - Parameter onChange: called with the path of a file that differs from its entry, before the error is thrown.
  func read(_ keys: [[UInt8]], in tree: RootedDirectory, onChange: ([UInt8]) -> Void, _ visit: Visit) throws {
    var reader = PieceReader(tree, usesChecksums: true, capacity: Self.runBytes)
    var last: DirectoryEntry?
    var spare: [UInt8]?
    var shift: UInt64 = 0
    var previous: DirectoryKey?
    var index = 0
    while index < keys.count {
      let key = try Self.decode(keys[index], after: previous)
      previous = key
      if let blocks, case .piece(let digest) = key.tail,
        try blocks.takeValue(digest, { try visit(index, $0) })
      {
        index += 1
        continue
      }
      if last?.path != key.path {
        last = entry(key.path)
        let placed = last.flatMap(place)
        (spare, shift) = (placed?.name, placed?.offset ?? 0)
      }
      guard let entry = last else { throw Self.foreign(key) }
      guard case .piece(let digest) = key.tail else {
        let list = try Self.list(key, of: entry)
        try visit(index, list.span.bytes)
        index += 1
        continue
      }
      guard let file = entry.file, let first = file.index(of: digest) else { throw Self.foreign(key) }
      var run = Self.run(in: file, from: first, of: keys[index...])
      if shift > 0 { run = run.map { $0.shifted(by: shift) }[...] }
      do {
        try reader.read(run: run, of: spare ?? entry.path) {
          try visit(index, $0.bytes)
          index += 1
        }
      } catch let error as FileError where error.concernsOneSource {
        if spare == nil, let name = spareName(entry.path) {
          spare = name
          continue
        }
        onChange(entry.path)
        throw SyncLocalError(.sourceChanged, error.description)
      }
    }
  }

  /// Reads records and pages, which needs no file.
  func readLists(_ keys: [[UInt8]], _ visit: Visit) throws {
    for index in keys.indices {
      let key = try Self.decode(keys[index])
      guard let entry = entry(key.path) else { throw Self.foreign(key) }
      let list = try Self.list(key, of: entry)
      try visit(index, list.span.bytes)
    }
  }

  private static func decode(_ key: [UInt8], after previous: DirectoryKey? = nil) throws -> DirectoryKey {
    try DirectoryKey(decoding: key.span, after: previous)
  }

  private static func list(_ key: DirectoryKey, of entry: DirectoryEntry) throws -> [UInt8] {
    if case .record = key.tail { return entry.record.encode() }
    guard case .page(let digest) = key.tail, let file = entry.file, let page = file.page(digest) else {
      throw foreign(key)
    }
    return file.bytes(of: page)
  }

  /// The pieces from `first` on, for as long as `keys` name them in turn and they fit `runBytes`.
  /// - Parameter keys: begin with the key of the piece at `first`.
  private static func run(
    in file: FileContent, from first: Int, of keys: ArraySlice<[UInt8]>
  ) -> ArraySlice<FileContent.Piece> {
    let stem = keys[keys.startIndex].dropLast(Digest.byteCount)
    var (end, bytes) = (first + 1, file.pieces[first].length)
    for (key, piece) in zip(keys.dropFirst(), file.pieces[end...]) {
      bytes += piece.length
      guard bytes <= runBytes, key.dropLast(Digest.byteCount) == stem,
        Digest(copying: key.span.extracting(last: Digest.byteCount).bytes) == piece.digest
      else { break }
      end += 1
    }
    return file.pieces[first..<end]
  }

  private static func foreign(_ key: DirectoryKey) -> SyncLocalError {
    SyncLocalError(.sourceChanged, "\(printable(key.path)) was not scanned")
  }
}
