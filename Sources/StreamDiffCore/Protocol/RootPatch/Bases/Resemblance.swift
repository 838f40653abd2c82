/// Tells from a few bytes whether a changed piece is an edit of an old file. Digests cannot tell: a sparse update of weights
/// changes every piece, just as unrelated content does.
package struct Resemblance: Sendable {
  /// The bytes by which a piece may have moved beyond the change of its file's size.
  private static let margin = 32 << 10
  private static let maximumShift = 1 << 20
  /// The search for moved content looks up `runBytes` at every `step` bytes of the old file.
  private static let runBytes = 16
  private static let step = 64

  /// The part of the old file to read.
  package let window: Range<Int>
  /// Where the piece lies in `window` if all bytes before it, or all after it, have kept their number.
  private let starts: [Int]

  /// - Parameter piece: the piece's place in the new file.
  package init(of piece: Range<Int>, newSize: Int, oldSize: Int) {
    let growth = newSize - oldSize
    var ends = [piece.lowerBound, piece.lowerBound - growth]
    if abs(growth) > Self.maximumShift {
      ends = [piece.lowerBound - Self.maximumShift / 2, piece.lowerBound + Self.maximumShift / 2]
    }
    let lower = min(oldSize, max(0, min(ends[0], ends[1]) - Self.margin))
    window = lower..<max(lower, min(oldSize, max(ends[0], ends[1]) + piece.count + Self.margin))
    starts = [piece.lowerBound - lower, piece.lowerBound - growth - lower]
  }

  /// Whether a patch would save much of `piece`. It is false if the old file has the very piece in its place: that file has
  /// been overwritten since it was pushed.
  /// - Parameter old: the bytes of `window`.
  package func holds(between piece: [UInt8], and old: [UInt8]) -> Bool {
    for start in starts where start >= 0 && start + piece.count <= old.count {
      let aligned = old[start..<start + piece.count]
      if aligned.elementsEqual(piece) { return false }
      if Self.agrees(piece[...], aligned) { return true }
    }
    var runs = Set(Self.hashes(of: piece, step: 1))
    let found = Self.hashes(of: old, step: Self.step).count { runs.remove($0) != nil }
    return found * 4 > piece.count / Self.step
  }

  /// Zeros agree in unrelated files too. A fine-tune of fp32 weights keeps one byte in four.
  static func agrees(_ new: ArraySlice<UInt8>, _ old: ArraySlice<UInt8>) -> Bool {
    zip(new, old).count { $0 != 0 && $0 == $1 } * 5 > new.count { $0 != 0 }
  }

  private static func hashes(of bytes: [UInt8], step: Int) -> [UInt64] {
    stride(from: 0, through: bytes.count - runBytes, by: step).map { start in
      var reader = LittleEndianReader(bytes[start...])
      let (first, second) = (reader.u64() ?? 0, reader.u64() ?? 0)
      return first &* 0x9e37_79b9_7f4a_7c15 &+ second
    }
  }
}

/// Tells whether a changed piece of a gzip or zip file is an edit of an old file, by comparing their deflate tokens.
package struct DeflateResemblance: Sendable {
  /// The number of changed pieces that are compared. Each takes about 20 ms.
  package static let probes: Int = 8
  /// How far the parts reach on each side of a piece. The new one then has a block's header.
  private static let margin: (new: Int, old: Int) = (96 << 10, 1 << 20)

  /// The parts of the two files to read.
  package let newWindow: Range<Int>
  package let oldWindow: Range<Int>

  /// - Parameter offset: the piece's place in the new file.
  package init(at offset: Int, newSize: Int, oldSize: Int) {
    let aligned = Int(Double(offset) / Double(max(1, newSize)) * Double(oldSize))
    newWindow = (offset - Self.margin.new..<offset + Self.margin.new).clamped(to: 0..<newSize)
    oldWindow = (aligned - Self.margin.old..<aligned + Self.margin.old).clamped(to: 0..<oldSize)
  }

  /// Whether the old part has a quarter of the new part's tokens, without having its very bytes in their place.
  package func holds(between new: [UInt8], and old: [UInt8]) -> Bool {
    guard !old.dropFirst(max(0, newWindow.lowerBound - oldWindow.lowerBound)).starts(with: new) else {
      return false
    }
    let wanted = DeflateTokens(searching: new, runs: [new.indices]).fingerprints
    let known = Set(DeflateTokens(searching: old, runs: [old.indices]).fingerprints)
    return 4 * wanted.count(where: known.contains) > wanted.count
  }
}
