import StreamDiffCore

/// Describes a file's new list by runs of old pieces, and compresses its new pieces against the dropped ones.
struct FileListEncoder {
  let file: IndexedFile
  /// The old files from which pieces can be kept. The file's own old version comes first.
  let sources: [IndexedFile]
  /// The index in `sources` of the version whose dropped pieces resemble the new ones.
  let previous: Int?

  private enum Origin {
    case kept(source: UInt8, index: UInt32, isUnique: Bool)
    case repeated(UInt32)
    case new
  }

  /// The pieces that the previous version drops, in file order. Offsets count dropped bytes only.
  private struct Dropped {
    var indices: [Int] = []
    var ends: [Int] = []

    var bytes: Int { ends.last ?? 0 }

    func offset(ofPiece index: Int) -> Int {
      let count = indices.partitioningIndex { $0 >= index }
      return count == 0 ? 0 : ends[count - 1]
    }

    /// The positions in `indices` of the pieces that overlap a range of offsets.
    func positions(from start: Int, to end: Int) -> Range<Int> {
      ends.partitioningIndex { $0 > start }..<min(ends.count, ends.partitioningIndex { $0 >= end } + 1)
    }
  }

  func encode(into builder: inout RootPatchBuilder) throws {
    let origins = findOrigins()
    let dropped = findDropped()
    try builder.add(.beginFile(key: file.list.recordKey, head: file.list.head))
    var selected = sources.first?.list.path == file.list.path ? 0 : nil
    var window = Window(
      dropped: dropped, margin: min(builder.margin, 16 * newBytes(origins[...]) + (64 << 10)))
    for (index, origin) in origins.enumerated() {
      switch origin {
      case .kept(let source, let old, _):
        if selected != Int(source) { try builder.add(.source(key: sources[Int(source)].list.recordKey)) }
        selected = Int(source)
        try builder.add(.keep(pieces: Int(old)..<Int(old) + 1))
        if let anchor = anchor(origin) {
          (window.offset, window.gap) = (dropped.offset(ofPiece: anchor), nil)
        }
      case .repeated(let first): try builder.add(.again(piece: Int(first)))
      case .new:
        try builder.makeRoom()
        if let previous {
          if window.gap == nil { window.gap = gap(origins[index...], from: window.offset, dropped) }
          window.advance(by: file.list.pieces[index].length, in: sources[previous].list, &builder)
        }
        builder.addPiece(index, of: file.list)
      }
    }
    try builder.add(.endFile)
  }

  /// Moves through the dropped pieces in step with the new ones.
  private struct Window {
    let dropped: Dropped
    let margin: Int
    var offset = 0
    /// The dropped and new bytes that remain before the next piece that both versions share.
    var gap: (dropped: Int, new: Int)?
    /// The dropped pieces that the frame with this number was last given.
    var offered = (frame: -1, positions: 0..<0)

    mutating func advance(by length: Int, in old: FileList, _ builder: inout RootPatchBuilder) {
      let positions = dropped.positions(from: offset - margin, to: offset + length + margin)
      let isContinued =
        offered.frame == builder.frameNumber && offered.positions.contains(positions.lowerBound)
      let start = isContinued ? min(offered.positions.upperBound, positions.upperBound) : positions.lowerBound
      builder.refer(to: dropped.indices[start..<positions.upperBound], of: old)
      offered = (builder.frameNumber, positions)
      guard let gap else { return }
      let step = gap.dropped * length / gap.new
      offset += step
      self.gap = (gap.dropped - step, gap.new - length)
    }
  }

  /// The index in the previous version of a kept piece that shows where the two versions align.
  private func anchor(_ origin: Origin) -> Int? {
    guard case .kept(let source, let index, isUnique: true) = origin, Int(source) == previous else {
      return nil
    }
    return Int(index)
  }

  /// Measures both versions up to the next anchor.
  private func gap(_ origins: ArraySlice<Origin>, from offset: Int, _ dropped: Dropped) -> (
    dropped: Int, new: Int
  ) {
    let next = origins.firstIndex { anchor($0) != nil }
    let new = newBytes(origins[..<(next ?? origins.endIndex)])
    let end = next.flatMap { anchor(origins[$0]) }.map(dropped.offset(ofPiece:)) ?? dropped.bytes
    // An anchor that has moved backwards says nothing about the gap.
    return (end >= offset ? end - offset : new, new)
  }

  private func newBytes(_ origins: ArraySlice<Origin>) -> Int {
    origins.indices.reduce(0) { if case .new = origins[$1] { $0 + file.list.pieces[$1].length } else { $0 } }
  }

  private func findOrigins() -> [Origin] {
    var origins: [Origin] = []
    origins.reserveCapacity(file.list.pieces.count)
    for piece in file.list.pieces {
      origins.append(origin(of: piece, at: origins.count, after: origins.last))
    }
    return origins
  }

  private func origin(of piece: FileList.Item, at index: Int, after last: Origin?) -> Origin {
    for (number, source) in sources.enumerated() {
      guard var found = source.find(piece.digest) else { continue }
      // Among equal pieces, prefer the one that continues the run.
      if case .kept(UInt8(number), let before, _)? = last,
        source.list.pieces.dropFirst(Int(before) + 1).first == piece
      {
        found.index = Int(before) + 1
      }
      return .kept(source: UInt8(number), index: UInt32(found.index), isUnique: found.isUnique)
    }
    return file.find(piece.digest).flatMap { $0.index < index ? .repeated(UInt32($0.index)) : nil } ?? .new
  }

  private func findDropped() -> Dropped {
    var dropped = Dropped()
    guard let previous else { return dropped }
    let old = sources[previous]
    for (index, piece) in old.list.pieces.enumerated()
    where file.find(piece.digest) == nil && old.find(piece.digest)?.index == index {
      dropped.indices.append(index)
      dropped.ends.append(dropped.bytes + piece.length)
    }
    return dropped
  }
}
