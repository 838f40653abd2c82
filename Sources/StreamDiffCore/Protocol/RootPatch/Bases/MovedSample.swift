/// Estimates how much of some changed content resembles old files at any place: in another shard, behind an insertion, or in a
/// checkpoint that stays. `Resemblance` looks only near a piece's own place.
///
/// It reads a random sample of the changed pieces, and blocks that are spread evenly over the old files. The two meet about
/// `meetings` times if all pieces have an old version, so each has about the square root of the old size times 500 kB.
package struct MovedSample: Sendable {
  private static let meetings: Double = 64
  /// With fewer expected meetings, the result would be a matter of chance.
  private static let leastMeetings: Double = 8
  private static let blockBytes: Int = 32 << 10
  private static let leastOverlap: Int = 1 << 10
  private static let pieces: ClosedRange<Int> = 32...2048
  private static let maximumBytes: Double = 256e6
  /// The distance between the addresses of two pieces in the index.
  private static let pieceAddresses: Int = 1 << 20

  /// How many of the changed pieces to compare.
  package let pieceCount: Int
  private let oldSizes: [Int]
  /// The distance between two blocks.
  private let spacing: Int

  /// - Parameters:
  ///   - available: the changed pieces from which to choose.
  ///   - changedBytes: all changed content. The sample reads at most half as much of the old files.
  /// - Returns: `nil` if such a sample would be too small.
  package init?(available: Int, changedBytes: Double, oldSizes: [Int]) {
    let old = oldSizes.reduce(0.0) { $0 + Double($1) }
    let balanced = Int(min(1e9, (Self.meetings * old / Double(FastCDC.average)).squareRoot()))
    pieceCount = min(available, max(Self.pieces.lowerBound, min(balanced, Self.pieces.upperBound)))
    guard old > 0, pieceCount > 0 else { return nil }
    let share = min(1, Self.meetings / Double(pieceCount), min(changedBytes / 2, Self.maximumBytes) / old)
    guard share * Double(pieceCount) >= Self.leastMeetings else { return nil }
    (self.oldSizes, spacing) = (oldSizes, Int(Double(Self.blockBytes) / share))
  }

  /// - Parameters:
  ///   - pieces: `pieceCount` changed pieces.
  ///   - read: returns bytes of an old file; fewer or none if it cannot.
  /// - Returns: the share of the pieces that are edits of old content. Equal content does not count, as in `Resemblance`.
  package func share(of pieces: [[UInt8]], read: (_ file: Int, _ range: Range<Int>) -> [UInt8]) -> Double {
    var index = SimilarityIndex()
    for (number, piece) in pieces.enumerated() {
      unsafe index.add(piece.span.bytes, at: number * Self.pieceAddresses + Self.pieceAddresses / 2)
    }
    index.sort()
    var (edits, next) = (Set<Int>(), 0)
    for (file, size) in oldSizes.enumerated() {
      while next < size {
        let block = read(file, next..<min(size, next + Self.blockBytes))
        for start in Set(unsafe index.starts(for: block.span.bytes)) {
          let (number, shift) = (
            start / Self.pieceAddresses, start % Self.pieceAddresses - Self.pieceAddresses / 2
          )
          let (new, old) = (pieces[number].dropFirst(max(0, shift)), block.dropFirst(max(0, -shift)))
          let count = min(new.count, old.count)
          guard count >= Self.leastOverlap, new.prefix(count) != old.prefix(count),
            Resemblance.agrees(new.prefix(count), old.prefix(count))
          else { continue }
          edits.insert(number)
        }
        next += spacing
      }
      next -= size
    }
    return min(1, Double(edits.count * spacing) / Double(max(1, pieces.count) * Self.blockBytes))
  }
}
