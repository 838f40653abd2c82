public import StreamDiffCore

/// Reads entries from the records of a log. It keeps the record that it read last, since the log is read in small steps.
final class RecordReader {
  private let scratch = ScratchBuffer()
  private var last: (extent: RecordExtent, generation: UInt64)?
  private var entries: [LogEntry] = []
  /// The entries whose pieces are not read yet, with their positions. `entries` has only their heads.
  private var unloaded: [(position: Int, entry: PlacedEntry)] = []

  /// - Parameter packs: `nil` if the head of a command is enough where a pack holds its pieces.
  /// - Returns: the entries of a record from `index` on, checked against their checksums.
  func entries(
    from index: LogIndex, at location: LogMap.Location, in segment: SegmentFile, packs: LogPacks?
  ) throws(StorageError) -> ArraySlice<LogEntry> {
    if last?.extent != location.extent || last?.generation != location.generation {
      try read(location, in: segment)
    }
    let wanted: Range<Int> = Int(index - location.first)..<Int(location.count)
    while let packs, let next = unloaded.firstIndex(where: { wanted.contains($0.position) }) {
      entries[unloaded[next].position].encoded = try packs.load(unloaded[next].entry)
      unloaded.remove(at: next)
    }
    return entries[wanted]
  }

  private func read(_ location: LogMap.Location, in segment: SegmentFile) throws(StorageError) {
    (last, entries, unloaded) = (nil, [], [])
    try segment.forEachItem(of: location.extent, scratch: scratch) { (item, body) throws(StorageError) in
      if case .entry(let index, let term, let payload) = item {
        entries.append(LogEntry(index: index, term: term, payload: Array(body[payload])))
      } else if case .placedEntry(let index, let term, let pack, _, let payload) = item {
        guard let entry = PlacedEntry(decoding: Array(body[payload]), pack: pack) else {
          throw segment.damaged(location.extent.sector, "entry \(index.rawValue) has invalid pack locations")
        }
        unloaded.append((entries.count, entry))
        entries.append(LogEntry(index: index, term: term, payload: entry.head))
      }
    }
    guard entries.first?.index == location.first, entries.count >= location.count else {
      throw segment.damaged(location.extent.sector, "record \(location.extent.number) holds other entries")
    }
    last = (location.extent, location.generation)
  }
}

/// A part of a log's files that another thread may read beside the log. The log must not drop it meanwhile.
public struct LogSection: Sendable {
  /// The first entry, and the one after the last.
  public let first: LogIndex
  public var end: LogIndex { records.last?.location.end ?? first }
  /// A section of all entries in these records, without a limit of payload bytes.
  public var whole: LogSection { LogSection(from: first, maximumBytes: .max, records, packs) }
  fileprivate let maximumBytes: Int
  fileprivate let records: [(location: LogMap.Location, segment: SegmentFile)]
  fileprivate let packs: LogPacks

  init(
    from first: LogIndex, maximumBytes: Int, _ records: [(LogMap.Location, SegmentFile)], _ packs: LogPacks
  ) {
    self.packs = packs
    (self.first, self.maximumBytes, self.records) = (first, maximumBytes, records)
  }
}

/// Reads sections of a log. One thread at a time uses it.
public final class LogSectionReader {
  private let reader = RecordReader()

  public init() {}

  /// - Returns: entries from the section's first on: at least one, and no more than its limit of payload bytes after it.
  public func read(_ section: LogSection) throws(StorageError) -> [LogEntry] {
    var (entries, bytes): ([LogEntry], Int) = ([], 0)
    for (location, segment) in section.records {
      let index = max(section.first, location.first)
      for entry in try reader.entries(from: index, at: location, in: segment, packs: section.packs) {
        bytes += entry.encoded.count
        guard entries.isEmpty || bytes <= section.maximumBytes else { return entries }
        entries.append(entry)
      }
    }
    return entries
  }
}
