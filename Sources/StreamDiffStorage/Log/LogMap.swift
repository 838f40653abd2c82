import StreamDiffCore

/// Maps entries to the records that hold them, and to their terms. Entries not yet written are not included.
struct LogMap {
  /// A record with entries that were neither truncated nor dropped.
  struct Location: Hashable {
    var first: LogIndex
    var count: UInt64
    var generation: UInt64
    var extent: RecordExtent

    var end: LogIndex { first + count }
  }

  /// The first entry; one past the last when there is none.
  private(set) var firstIndex: LogIndex
  /// Term of the entry before `firstIndex`.
  private(set) var previousTerm: Term
  private(set) var locations: [Location] = []
  /// The first entry of each run of equal terms.
  private var terms: [(first: LogIndex, term: Term)] = []

  init(firstIndex: LogIndex = LogIndex(1), previousTerm: Term = .zero) {
    self.firstIndex = firstIndex
    self.previousTerm = previousTerm
  }

  /// The index after the last entry.
  var endIndex: LogIndex { locations.last?.end ?? firstIndex }
  var lastTerm: Term { terms.last?.term ?? previousTerm }

  /// - Returns: `nil` before `firstIndex - 1` and from `endIndex` on.
  func term(at index: LogIndex) -> Term? {
    guard index < endIndex, index + 1 >= firstIndex else { return nil }
    return terms.last { $0.first <= index }?.term ?? previousTerm
  }

  /// Adds entry `endIndex`, which the record at `extent` holds.
  mutating func append(term: Term, generation: UInt64, extent: RecordExtent) {
    let index = endIndex
    if terms.last?.term != term { terms.append((index, term)) }
    if let last = locations.last, last.generation == generation, last.extent == extent {
      locations[locations.count - 1].count += 1
    } else {
      locations.append(Location(first: index, count: 1, generation: generation, extent: extent))
    }
  }

  /// Adds the entries from `endIndex` on, which are all that the record at `extent` holds.
  mutating func append(_ entries: [LogEntry], generation: UInt64, extent: RecordExtent) {
    guard !entries.isEmpty else { return }
    for entry in entries where terms.last?.term != entry.term { terms.append((entry.index, entry.term)) }
    locations.append(
      Location(first: endIndex, count: UInt64(entries.count), generation: generation, extent: extent))
  }

  /// Removes entry `index` and all later ones. An index before the first leaves an empty log that begins there.
  mutating func truncate(from index: LogIndex, previousTerm term: Term) {
    if index <= firstIndex {
      self = LogMap(firstIndex: index, previousTerm: term)
      return
    }
    while let last = locations.last, last.end > index {
      if last.first >= index {
        locations.removeLast()
      } else {
        locations[locations.count - 1].count = index - last.first
      }
    }
    while let last = terms.last, last.first >= index { terms.removeLast() }
  }

  /// Whether segments up to `generation` hold no entry after `index`.
  func canDrop(_ generation: UInt64, through index: LogIndex) -> Bool {
    let count = count(through: generation)
    return count == 0 || locations[count - 1].end <= index + 1
  }

  /// The number of records in segments up to `generation`.
  private func count(through generation: UInt64) -> Int {
    locations.partitioningIndex { $0.generation > generation }
  }

  /// Removes a prefix: the entries in segments up to `generation`.
  mutating func drop(through generation: UInt64) {
    let kept = count(through: generation)
    guard kept < locations.count else {
      self = LogMap(firstIndex: endIndex, previousTerm: lastTerm)
      return
    }
    let first = locations[kept].first
    previousTerm = first.rawValue > 0 ? term(at: LogIndex(first.rawValue - 1)) ?? previousTerm : .zero
    firstIndex = first
    locations.removeSubrange(..<kept)
    let run = terms.lastIndex { $0.first <= first } ?? 0
    terms.removeSubrange(..<run)
  }

  /// What the map says of one segment.
  /// - Returns: `nil` unless its entries reach to `end`, where the next segment begins: others were replaced there.
  func part(_ generation: UInt64, end: LogIndex) -> SegmentMap? {
    let held = locations[count(through: generation - 1)..<count(through: generation)]
    guard let first = held.first?.first, held.last?.end == end else { return nil }
    let previous = first > firstIndex ? term(at: LogIndex(first.rawValue - 1)) : previousTerm
    var runs: [SegmentMap.Run] = []
    for (index, run) in terms.enumerated() where run.first < end {
      let next = index + 1 < terms.count ? terms[index + 1].first : end
      if next > first { runs.append(SegmentMap.Run(first: max(first, run.first), term: run.term)) }
    }
    return SegmentMap(
      generation: generation, first: first, previousTerm: previous ?? .zero, runs: runs,
      records: held.map { SegmentMap.Record(extent: $0.extent, entries: UInt32($0.count)) })
  }

  /// Adds the entries of the next segment.
  /// - Returns: `false`, and changes nothing, if they do not follow.
  mutating func append(_ part: SegmentMap) -> Bool {
    guard part.first == endIndex, part.previousTerm == lastTerm else { return false }
    for run in part.runs where terms.last?.term != run.term { terms.append((run.first, run.term)) }
    for record in part.records {
      locations.append(
        Location(
          first: endIndex, count: UInt64(record.entries), generation: part.generation, extent: record.extent))
    }
    return true
  }

  /// The record that holds entry `index`, which must exist.
  func location(of index: LogIndex) -> Location {
    locations[max(0, locations.partitioningIndex { $0.first > index } - 1)]
  }
}
