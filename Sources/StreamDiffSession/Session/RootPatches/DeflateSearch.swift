import StreamDiffCore

/// Fills a `DeflateIndex` from the files that a patch may read, as far as the index allows. It starts with those that the patch
/// changes or deletes. Calls block.
struct DeflateSearch {
  /// A smaller file has too few fingerprints to be found.
  private static let leastFileBytes: Int = 1 << 10

  var index: DeflateIndex
  /// The record keys of the files in the order of indexing; `nil` until they are listed.
  private var keys: [[UInt8]]?
  private var next: (file: Int, piece: Int) = (0, 0)
  private var files: DeflateFiles = DeflateFiles()
  private let newBytes: Int

  init(newBytes: Int) {
    self.newBytes = newBytes
    index = DeflateIndex(newBytes: newBytes)
  }

  /// - Parameter footprint: lists the files that the patch may read.
  mutating func extend(reading base: inout RootPatchContent, footprint: () throws -> PatchFootprint) throws {
    let keys = try keys ?? order(of: footprint())
    self.keys = keys
    while index.mayGrow, next.file < keys.count {
      let hasMore = try unlessSourceChanged { try indexNextPieces(of: keys[next.file], &base) }
      if hasMore != true { next = (next.file + 1, 0) }
    }
  }

  /// The record key of a file that the index names.
  func key(ofFile number: Int) -> [UInt8]? { keys?[number] }

  private func order(of footprint: PatchFootprint) -> [[UInt8]] {
    // A new archive beside its predecessors is about as large as the last of them.
    let staying = footprint.unchanged.sorted { abs($0.oldBytes - newBytes) < abs($1.oldBytes - newBytes) }
    return (footprint.entries + staying).filter { $0.oldBytes >= Self.leastFileBytes }.map {
      DirectoryKey.record($0.path)
    }
  }

  /// - Returns: whether the file has more to index.
  private mutating func indexNextPieces(of key: [UInt8], _ base: inout RootPatchContent) throws -> Bool {
    if next.piece == 0 { index.noteProbe() }
    guard let file = try base.file(key), try files.hasStreams(file, in: base) else { return false }
    let pieces = (next.piece..<file.pieces.count).prefix(RootPatchContent.keysPerRead)
    let (bytes, ends) = try base.read(pieces, of: file)
    index.add(bytes, ends: ends, firstPiece: next.piece, ofFile: next.file)
    next.piece = pieces.upperBound
    return next.piece < file.pieces.count
  }
}
