import StreamDiffCore

/// Describes a file's new list by runs of old pieces, and compresses its new pieces against the dropped ones.
struct FileListEncoder {
  private let file: FileList
  private let sources: [FileList]
  private let previous: Int?
  private let origins: Origins
  /// For each piece of the previous version, whether it is the first with its digest and the new list lacks it.
  private let isDropped: [Bool]

  /// Compares the lists. The encoder does not keep their indices.
  /// - Parameters:
  ///   - sources: the old files from which pieces can be kept. The file's own old version comes first.
  ///   - previous: the index in `sources` of the version whose dropped pieces resemble the new ones.
  init(file: IndexedFile, sources: [IndexedFile], previous: Int?) throws {
    (self.file, self.sources, self.previous) = (file.list, sources.map(\.list), previous)
    var origins = Origins(capacity: file.list.pieces.count)
    try file.list.pieces.forEach { index, piece in
      let kept = try Self.origin(of: piece, in: sources, after: origins.last)
      let first = try kept != nil || file.index.isFirst(index) ? nil : file.find(piece.digest)
      origins.append(kept ?? first.map { .repeated($0) } ?? .new)
    }
    self.origins = origins
    var isDropped: [Bool] = []
    if let previous {
      let old = sources[previous]
      isDropped = (0..<old.list.pieces.count).map(old.index.isFirst)
      for case .kept(previous, let index, _) in origins { isDropped[index] = false }
      for index in isDropped.indices where isDropped[index] {
        isDropped[index] = try file.find(old.list.pieces[index].digest) == nil
      }
    }
    self.isDropped = isDropped
  }

  private enum Origin {
    case kept(source: Int, index: Int, isUnique: Bool)
    case repeated(Int)
    case new
  }

  /// The origin of each piece in four bytes: a code in the highest, then whether the piece is unique, then 23 bits of index.
  private struct Origins: RandomAccessCollection {
    /// Lower codes are the numbers of sources.
    private static let codes = (repeated: 254, new: 255)

    private var packed: [UInt32] = []

    init(capacity: Int) { packed.reserveCapacity(capacity) }

    var startIndex: Int { 0 }
    var endIndex: Int { packed.count }

    subscript(position: Int) -> Origin {
      let bits = Int(packed[position])
      let index = bits & (1 << 23 - 1)
      return switch bits >> 24 {
      case Self.codes.new: .new
      case Self.codes.repeated: .repeated(index)
      case let source: .kept(source: source, index: index, isUnique: bits & (1 << 23) != 0)
      }
    }

    mutating func append(_ origin: Origin) {
      let (code, rest): (Int, Int) =
        switch origin {
        case .kept(let source, let index, let isUnique): (source, isUnique ? index + 1 << 23 : index)
        case .repeated(let index): (Self.codes.repeated, index)
        case .new: (Self.codes.new, 0)
        }
      packed.append(UInt32(code << 24 | rest))
    }
  }

  /// The pieces that the previous version drops, in file order. Offsets count dropped bytes only.
  private struct Dropped {
    var indices: [UInt32] = []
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
    let dropped = try findDropped()
    try builder.add(.beginFile(key: file.recordKey, head: file.head))
    var selected = sources.first?.path == file.path ? 0 : nil
    var window = Window(
      dropped: dropped, margin: min(builder.margin, try 16 * newBytes(in: origins.indices) + (64 << 10)))
    var offset = 0
    for (index, origin) in origins.enumerated() {
      let piece = try file.pieces[index]
      defer { offset += piece.length }
      switch origin {
      case .kept(let source, let old, _):
        if selected != source { try builder.add(.source(key: sources[source].recordKey)) }
        selected = source
        try builder.add(.keep(pieces: old..<old + 1))
        if let anchor = anchor(origin) {
          (window.offset, window.gap) = (dropped.offset(ofPiece: anchor), nil)
        }
      case .repeated(let first): try builder.add(.again(piece: first))
      case .new:
        if previous != nil, window.gap == nil {
          window.gap = try gap(at: index, from: window.offset, dropped)
        }
        defer { window.advance(by: piece.length) }
        if try builder.takeHeld(piece) { continue }
        try builder.makeRoom()
        if let previous { try window.offer(for: piece.length, in: sources[previous], &builder) }
        builder.addPiece(piece, at: offset, of: file)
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

    mutating func offer(for length: Int, in old: FileList, _ builder: inout RootPatchBuilder) throws {
      let positions = dropped.positions(from: offset - margin, to: offset + length + margin)
      let isContinued =
        offered.frame == builder.frameNumber && offered.positions.contains(positions.lowerBound)
      let start = isContinued ? min(offered.positions.upperBound, positions.upperBound) : positions.lowerBound
      try builder.refer(to: dropped.indices[start..<positions.upperBound].lazy.map { Int($0) }, of: old)
      offered = (builder.frameNumber, positions)
    }

    mutating func advance(by length: Int) {
      guard let gap else { return }
      let step = gap.dropped * length / gap.new
      offset += step
      self.gap = (gap.dropped - step, gap.new - length)
    }
  }

  /// The index in the previous version of a kept piece that shows where the two versions align.
  private func anchor(_ origin: Origin) -> Int? {
    guard case .kept(let source, let index, isUnique: true) = origin, source == previous else { return nil }
    return index
  }

  /// Measures both versions from a new piece up to the next anchor.
  private func gap(at index: Int, from offset: Int, _ dropped: Dropped) throws -> (dropped: Int, new: Int) {
    let next = (index..<origins.count).first { anchor(origins[$0]) != nil }
    let new = try newBytes(in: index..<(next ?? origins.count))
    let end = next.flatMap { anchor(origins[$0]) }.map(dropped.offset(ofPiece:)) ?? dropped.bytes
    // An anchor that has moved backwards says nothing about the gap.
    return (end >= offset ? end - offset : new, new)
  }

  private func newBytes(in range: Range<Int>) throws -> Int {
    var bytes = 0
    for index in range {
      if case .new = origins[index] { bytes += try file.pieces[index].length }
    }
    return bytes
  }

  /// - Returns: `nil` if no source has the piece.
  private static func origin(of piece: FileList.Item, in sources: [IndexedFile], after last: Origin?) throws
    -> Origin?
  {
    for (number, source) in sources.enumerated() {
      var next: Int?
      // Among equal pieces, prefer the one that continues the run.
      if case .kept(number, let before, _)? = last, before + 1 < source.list.pieces.count,
        try source.list.pieces[before + 1] == piece
      {
        next = before + 1
      }
      guard let index = try next ?? source.find(piece.digest) else { continue }
      return .kept(source: number, index: index, isUnique: source.index.isUnique(index))
    }
    return nil
  }

  private func findDropped() throws -> Dropped {
    var dropped = Dropped()
    guard let previous else { return dropped }
    let count = isDropped.count { $0 }
    dropped.indices.reserveCapacity(count)
    dropped.ends.reserveCapacity(count)
    for index in isDropped.indices where isDropped[index] {
      let end = try dropped.bytes + sources[previous].pieces[index].length
      dropped.indices.append(UInt32(index))
      dropped.ends.append(end)
    }
    return dropped
  }
}
