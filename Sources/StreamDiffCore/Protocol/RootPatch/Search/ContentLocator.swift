/// Finds the old content of new pieces in a base, frame after frame.
///
/// A *shift* is the distance from an offset in the new file to an address of the base. The locator keeps a shift while the
/// pieces agree with the base at that distance, so one match of a `SimilarityIndex` leads it through a whole moved array.
package struct ContentLocator: Sendable {
  package struct Piece: Sendable {
    /// Its place in the frame's data.
    package let bytes: Range<Int>
    /// Its place in its file.
    package let offset: Int

    package init(bytes: Range<Int>, offset: Int) { (self.bytes, self.offset) = (bytes, offset) }

    fileprivate func addresses(at shift: Int) -> Range<Int> { offset + shift..<offset + shift + bytes.count }
  }

  package struct Found: Sendable {
    /// The addresses that the pieces need, in their order.
    package var addresses: [Range<Int>] = []
    /// The size of the pieces that were found.
    package var bytes: Int = 0
  }

  /// Returns as many bytes as there are addresses; `nil` if the base has none of them.
  package typealias Read = (_ addresses: Range<Int>) throws -> [UInt8]?

  private struct Match {
    let shift: Int
    /// The equal bytes of the piece.
    let equal: Int
  }

  /// How often one shift may compete with the present one. The first trial may fall on the border of two arrays.
  private static let trialsPerShift: Int = 2
  /// The pieces after which all shifts may compete again.
  private static let trialPeriod: Int = 2048
  /// Text with insertions agrees at no single shift. So many matches within `drift` of each other show its place as well.
  private static let leastVotes: Int = 4
  private static let drift: Int = 16 << 10
  /// The pieces without a match that may lie between two with about the same shift.
  private static let bridgedPieces: Int = 16

  private var shift: Int?
  private var trials: [Int: Int] = [:]
  private var piecesInPeriod: Int = 0

  package init() {}

  package mutating func locate(_ pieces: [Piece], in data: [UInt8], with index: SimilarityIndex, read: Read)
    throws -> Found
  {
    func match(_ piece: Piece, at shift: Int) throws -> Match? {
      guard let old = try read(piece.addresses(at: shift)) else { return nil }
      let start = piece.bytes.lowerBound
      let equal = DenseRun.agreement(data, start, piece.bytes.count, old, shift: -start)
      return DenseRun.Likeness.numbers.isMet(by: equal, of: piece.bytes.count)
        ? Match(shift: shift, equal: equal) : nil
    }
    let hits = pieces.map { piece in
      unsafe index.starts(for: data.span.extracting(piece.bytes).bytes).map { $0 - piece.offset }
    }
    let votes = hits.joined().reduce(into: [Int: Int]()) { $0[$1, default: 0] += 1 }
    var matches = [Match?](repeating: nil, count: pieces.count)
    for (number, piece) in pieces.enumerated() {
      var best = try shift.flatMap { try match(piece, at: $0) }
      piecesInPeriod += 1
      if best == nil || piecesInPeriod >= Self.trialPeriod { (trials, piecesInPeriod) = ([:], 0) }
      let candidates = Set(hits[number]).filter {
        $0 != shift && trials[$0, default: 0] < Self.trialsPerShift
      }
      .sorted { (votes[$1, default: 0], $0) < (votes[$0, default: 0], $1) }
      for candidate in candidates.prefix(best == nil ? 2 : 1) where best?.equal != piece.bytes.count {
        trials[candidate, default: 0] += 1
        guard let rival = try match(piece, at: candidate), Self.beats(rival, best, in: piece) else {
          continue
        }
        best = rival
      }
      matches[number] = best ?? Self.consensus(of: hits[number]).map { Match(shift: $0, equal: 0) }
      guard let found = matches[number]?.shift, found != shift else { continue }
      (shift, trials) = (found, [:])
      // A sparse index shows a shift some pieces after its start.
      for earlier in (0..<number).reversed() {
        guard let rival = try match(pieces[earlier], at: found),
          Self.beats(rival, matches[earlier], in: pieces[earlier])
        else { break }
        matches[earlier] = rival
      }
    }
    return Self.found(pieces, at: Self.bridged(matches.map { $0?.shift }))
  }

  /// Whether a match leaves clearly fewer different bytes than another.
  private static func beats(_ rival: Match, _ other: Match?, in piece: Piece) -> Bool {
    guard let other else { return true }
    let (different, former) = (piece.bytes.count - rival.equal, piece.bytes.count - other.equal)
    return different < former - former / 32
  }

  private static func consensus(of shifts: [Int]) -> Int? {
    let sorted = shifts.sorted()
    return zip(sorted, sorted.dropFirst(leastVotes - 1)).first { $1 - $0 <= drift }?.0
  }

  private static func bridged(_ shifts: [Int?]) -> [Int?] {
    var shifts = shifts
    var last: (number: Int, shift: Int)?
    for number in shifts.indices {
      guard let shift = shifts[number] else { continue }
      if let last, number - last.number <= bridgedPieces + 1, abs(shift - last.shift) <= drift {
        for between in last.number + 1..<number { shifts[between] = last.shift }
      }
      last = (number, shift)
    }
    return shifts
  }

  /// A piece also gets the shifts of its neighbours, because an array may end anywhere within it.
  private static func found(_ pieces: [Piece], at shifts: [Int?]) -> Found {
    var found = Found()
    for (number, piece) in pieces.enumerated() {
      if shifts[number] != nil { found.bytes += piece.bytes.count }
      let near = shifts[max(0, number - 1)...min(pieces.count - 1, number + 1)].compactMap(\.self)
      for shift in Set(near).sorted() {
        let addresses = piece.addresses(at: shift)
        if let last = found.addresses.last, last.upperBound == addresses.lowerBound {
          found.addresses[found.addresses.count - 1] = last.lowerBound..<addresses.upperBound
        } else {
          found.addresses.append(addresses)
        }
      }
    }
    return found
  }
}
