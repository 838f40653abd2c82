import StreamDiffCore

/// Builds a log's map and hard state from its items, one after another, and checks the rules between them.
struct LogFold {
  private(set) var map = LogMap()
  private(set) var head = LogHead()
  private(set) var pieces: SegmentPieces = SegmentPieces()
  /// The successor's generation, once the current segment is sealed.
  private(set) var seal: UInt64?

  /// Begins a segment.
  /// - Parameter head: what the segment begins with.
  mutating func begin(
    _ segment: SegmentFile, _ head: LogHead, isFirst: Bool
  ) throws(StorageError) {
    let header = segment.header
    // Behind a copy of the state the log may begin anew, if it had another entry in the place of the copy's last.
    let base = head.state.base
    let isNew =
      head.state.number != self.head.state.number && header.firstIndex == base.index + 1
      && map.term(at: base.index) != base.term
    (self.head, seal) = (head, nil)
    if isFirst || isNew {
      map = LogMap(firstIndex: header.firstIndex, previousTerm: header.previousTerm)
    } else if header.firstIndex < map.endIndex {
      map.truncate(from: header.firstIndex, previousTerm: header.previousTerm)
    } else if header.firstIndex > map.endIndex {
      throw segment.damaged(
        0, "segment begins with entry \(header.firstIndex.rawValue), expected \(map.endIndex.rawValue)")
    }
  }

  /// Takes a segment's map instead of its records.
  /// - Returns: `false`, and changes nothing, if it does not fit.
  mutating func take(_ part: SegmentMap, isFirst: Bool) -> Bool {
    if isFirst { map = LogMap(firstIndex: part.first, previousTerm: part.previousTerm) }
    return map.append(part)
  }

  mutating func take(
    _ item: RecordItem, at extent: RecordExtent, in segment: SegmentFile
  ) throws(StorageError) {
    guard seal == nil else { throw segment.damaged(extent.sector, "record after the seal") }
    if case .placedEntry(_, _, let pack, let bytes, _) = item {
      pieces.add(bytes: bytes, in: pack, at: extent, of: segment.generation)
    }
    switch item {
    case .entry(let index, let term, _), .placedEntry(let index, let term, _, _, _):
      guard index == map.endIndex, term >= map.lastTerm else {
        throw segment.damaged(
          extent.sector, "entry \(index.rawValue) found where \(map.endIndex.rawValue) was expected")
      }
      map.append(term: term, generation: segment.generation, extent: extent)
    case .hardState(let state): head.hardState = state
    case .truncation(let from, let previousTerm): map.truncate(from: from, previousTerm: previousTerm)
    case .seal(let next): seal = next
    case .header, .state: throw segment.damaged(extent.sector, "header within the segment")
    }
  }

  /// Continues with an entry after a gap.
  mutating func skip(to index: LogIndex, term: Term, at extent: RecordExtent, in segment: SegmentFile) {
    map = LogMap(firstIndex: index, previousTerm: term)
    map.append(term: term, generation: segment.generation, extent: extent)
  }

  /// Checks that the successor that a segment's seal names exists and is the next segment.
  static func check(_ seal: UInt64?, of segment: SegmentFile, isLast: Bool) throws(StorageError) {
    let next = segment.generation + 1
    guard let seal else { return }
    guard seal == next else { throw segment.damaged(0, "segment is followed by \(seal), not \(next)") }
    guard !isLast else {
      let directory = segment.path.dropLast(SegmentFile.name(of: next).utf8.count + 1)
      throw SegmentFile.missing(
        next, in: String(directory), "this segment of the log is missing; the one before it is sealed")
    }
  }
}

extension SegmentFile {
  static func missing(
    _ generation: UInt64, in directory: String,
    _ detail: String = "this segment of the log is missing; later ones exist"
  ) -> StorageError {
    StorageError(.damaged, path: directory + "/" + name(of: generation), offset: 0, detail)
  }
}
