public import StreamDiffCore

extension WriteAheadLog {
  /// - Returns: `nil` outside `firstIndex - 1 ... lastIndex`.
  public func term(at index: LogIndex) -> Term? {
    if index >= map.endIndex {
      return index < endIndex ? pending[Int(index - map.endIndex)].term : nil
    }
    return map.term(at: index)
  }

  /// Reads entries, checked against their checksums.
  /// - Parameters:
  ///   - range: within `firstIndex ..< lastIndex + 1`.
  ///   - maximumBytes: limit on the payload bytes; the first entry is returned even if it is larger.
  /// - Returns: a prefix of the range; empty only if the range is.
  public func entries(_ range: Range<LogIndex>, maximumBytes: Int) throws(StorageError) -> [LogEntry] {
    try entries(range, maximumBytes: maximumBytes, readsPacks: true)
  }

  /// - Parameter readsPacks: if not, a batch whose pieces are in a pack may come without its operations.
  package func entries(_ range: Range<LogIndex>, maximumBytes: Int, readsPacks: Bool) throws(StorageError)
    -> [LogEntry]
  {
    precondition(
      range.isEmpty || (range.lowerBound >= firstIndex && range.upperBound <= endIndex),
      "entries \(range) of a log with \(firstIndex.rawValue) to \(lastIndex.rawValue)")
    if let failure, failure.code == .closed { throw failure }
    var result: [LogEntry] = []
    var bytes = 0
    var next = range.lowerBound
    while next < range.upperBound {
      let run = try run(from: next, readsPacks: readsPacks)
      for entry in run {
        guard entry.index < range.upperBound else { return result }
        guard result.isEmpty || bytes + entry.encoded.count <= maximumBytes else { return result }
        result.append(entry)
        bytes += entry.encoded.count
      }
      next = next + UInt64(run.count)
    }
    return result
  }

  /// The entries from `index` to the end of its record, or to the end of those not yet written.
  private func run(from index: LogIndex, readsPacks: Bool) throws(StorageError) -> ArraySlice<LogEntry> {
    guard index < map.endIndex else { return pending[Int(index - map.endIndex)...] }
    let location = map.location(of: index)
    return try reader.entries(
      from: index, at: location, in: segment(location.generation), packs: readsPacks ? packs : nil)
  }

  /// Reads the pieces that the entries after `index` have in packs. Opening does not check those.
  package func checkPacks(after index: LogIndex) throws(StorageError) {
    for location in map.locations
    where location.end > index + 1 && pieces.bytes(of: location.extent, in: location.generation) > 0 {
      _ = try run(from: max(location.first, index + 1), readsPacks: true)
    }
  }

  private func segment(_ generation: UInt64) -> SegmentFile {
    guard let segment = segments.first(where: { $0.generation == generation }) else {
      preconditionFailure("no segment \(generation)")
    }
    return segment
  }

  /// Bytes that the log occupies from the record of entry `first` on.
  public func retainedBytes(from first: LogIndex) -> UInt64 {
    guard first >= firstIndex, first < map.endIndex else { return 0 }
    let location = map.location(of: first)
    let before = segments.prefix { $0.generation < location.generation }.reduce(0) {
      $0 + UInt64($1.header.sectors)
    }
    return retainedBytes - (before + UInt64(location.extent.sector)) * UInt64(Sector.bytes)
      - pieces.bytes(before: location.extent.sector, in: location.generation)
  }

  /// Names what holds entries from `first` on, for a `LogSectionReader`.
  /// - Parameters:
  ///   - first: within `firstIndex ... lastIndex`.
  ///   - maximumBytes: limit on the payload bytes of one read.
  /// - Returns: `nil` if the entry is not written yet.
  public func section(from first: LogIndex, maximumBytes: Int) -> LogSection? {
    precondition(first >= firstIndex && first <= lastIndex, "entry \(first.rawValue) is not in the log")
    var (next, bytes): (LogIndex, Int) = (first, 0)
    var records: [(LogMap.Location, SegmentFile)] = []
    while next < map.endIndex, records.isEmpty || bytes < maximumBytes {
      let location = map.location(of: next)
      records.append((location, segment(location.generation)))
      bytes += Int(location.extent.sectors) * Sector.bytes
      bytes += Int(pieces.bytes(of: location.extent, in: location.generation))
      next = location.end
    }
    return records.isEmpty ? nil : LogSection(from: first, maximumBytes: maximumBytes, records, packs)
  }
}
