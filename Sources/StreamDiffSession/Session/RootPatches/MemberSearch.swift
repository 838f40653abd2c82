import StreamDiffCore

/// Improves the first guess for a frame of zip members, with a `MemberIndex` of the file that the guess mostly names. Calls block.
struct MemberSearch {
  /// The latest file's record key, and its index unless the file could not be read.
  private var indexed: (key: [UInt8], index: MemberIndex?) = ([], nil)
  private var affordablePieces: Int

  init(newBytes: Int) { affordablePieces = MemberIndex.affordablePieces(newBytes: newBytes) }

  mutating func improve(
    _ guess: inout FrameReferences, for query: MemberIndex.Query, reading base: inout RootPatchContent
  ) throws {
    guard let key = guess.mainFile, let file = try base.file(key) else { return }
    if indexed.key != key {
      guard file.pieces.count <= affordablePieces else { return }
      affordablePieces -= file.pieces.count
      indexed = (key, try unlessSourceChanged { try Self.index(of: file, in: base) })
    }
    guard let found = indexed.index?.predecessors(of: query) else { return }
    if found.isComplete { guess = guess.withoutPieces }
    for place in found.places { try guess.add(place, of: file) }
  }

  private static func index(of file: FileList, in base: RootPatchContent) throws -> MemberIndex {
    var index = MemberIndex()
    for first in stride(from: 0, to: file.pieces.count, by: RootPatchContent.keysPerRead) where !index.isFull
    {
      let (bytes, ends) = try base.read(
        (first..<file.pieces.count).prefix(RootPatchContent.keysPerRead), of: file)
      index.add(bytes, ends: ends, firstPiece: first)
    }
    return index
  }
}
