public import StreamDiffCore

/// Reads a log without changing it, and finds all damage. It uses the same code as opening the log, but continues after
/// each error.
public struct LogInspection {
  /// Content of the log, for comparison with the state.
  public struct Summary: Sendable {
    public var segments = 0
    /// The first entry; one past `lastIndex` if there is none.
    public var firstIndex = LogIndex(1)
    public var lastIndex = LogIndex.zero
    public var lastTerm = Term.zero
    public var hardState = HardState()
    /// Which state belongs to the log.
    public var state = StateRecord()
    /// Number of intact entries.
    public var entries: UInt64 = 0
    /// Whether the summary covers the complete log: no damage hid a part of it.
    public var isComplete = true
    /// The entries whose pieces cannot be read from their packs. They matter only until the state has them.
    package var unreadable: [(index: LogIndex, damage: StorageError)] = []
    fileprivate var map = LogMap()

    public init() {}

    /// - Returns: `nil` outside `firstIndex - 1 ... lastIndex`.
    public func term(at index: LogIndex) -> Term? { map.term(at: index) }
  }

  private let directory: String
  private let fileSystem: any FileSystem
  private let findings: Findings
  private let meter: InspectionMeter
  private let scratch = ScratchBuffer()
  private let packs: PackFiles
  private var fold = LogFold()
  private var summary = Summary()

  private init(
    _ directory: String, fileSystem: any FileSystem, findings: Findings, meter: InspectionMeter
  ) throws(StorageError) {
    packs = try PackFiles(in: directory, on: fileSystem, isWritable: false, descriptors: 2)
    self.directory = directory
    self.fileSystem = fileSystem
    self.findings = findings
    self.meter = meter
  }

  /// - Throws: `.newerFormat`, or why the directory cannot be listed.
  public static func run(
    _ directory: String, fileSystem: any FileSystem = PosixFileSystem(), findings: Findings,
    meter: InspectionMeter
  ) throws(StorageError) -> Summary {
    var inspection = try LogInspection(directory, fileSystem: fileSystem, findings: findings, meter: meter)
    try inspection.run()
    return inspection.summary
  }

  private mutating func run() throws(StorageError) {
    let names = try fileSystem.names(in: directory).sorted()
    let generations = names.compactMap { SegmentFile.generation(ofName: $0) }.sorted()
    for name in names {
      let size = (try? fileSystem.open(directory + "/" + name, .read).size()) ?? 0
      if SegmentFile.generation(ofName: name) != nil || SpareSegments.isSpare(name) { meter.expect(size) }
    }
    for (index, generation) in generations.enumerated() {
      if index > 0, generation != generations[index - 1] + 1 {
        damage(SegmentFile.missing(generations[index - 1] + 1, in: directory))
      }
      try inspect(generation, isFirst: index == 0, isLast: index == generations.count - 1)
    }
    summary.segments = generations.count
    if !generations.isEmpty {
      (summary.lastIndex, summary.lastTerm) = (LogIndex(fold.map.endIndex.rawValue - 1), fold.map.lastTerm)
      (summary.hardState, summary.state, summary.map) = (fold.head.hardState, fold.head.state, fold.map)
    }
    for name in names where SegmentFile.generation(ofName: name) == nil {
      let path = directory + "/" + name
      if SpareSegments.isSpare(name) {
        inspectSpare(path, below: min(generations.last ?? 0, SegmentFile.maximumGeneration) + 1)
      } else if SpareSegments.isUnfinished(name) {
        findings.add(Finding(.note, path: path, "a file that was being filled; the next start removes it"))
      } else if let generation = SegmentMap.generation(ofName: name) {
        if SegmentMap.read(generation, in: directory, fileSystem) == nil {
          findings.add(
            Finding(.note, path: path, "not what was written; the next start reads the segment instead"))
        }
      } else if !name.hasSuffix(PackFiles.suffix) {
        findings.add(Finding(.note, path: path, "not a file of the log; it is ignored"))
      }
    }
  }

  private mutating func damage(_ error: StorageError) {
    findings.add(error)
    summary.isComplete = false
  }

  private mutating func inspect(
    _ generation: UInt64, isFirst: Bool, isLast: Bool
  ) throws(StorageError) {
    let path = directory + "/" + SegmentFile.name(of: generation)
    do throws(StorageError) {
      let (segment, head) = try SegmentFile.open(
        path, generation: generation, in: fileSystem, scratch: scratch, mode: .read)
      var reported: [StorageError] = []
      let scan = try SegmentScan(segment, isLast: isLast, scratch: scratch) { reported.append($0) }
      for error in reported { damage(error) }
      read(segment, head, scan, isFirst: isFirst, isLast: isLast)
      meter.advance(Int(segment.header.sectors) * Sector.bytes)
    } catch  where error.code != .newerFormat {
      damage(error)
    }
  }

  private mutating func read(
    _ segment: SegmentFile, _ head: LogHead, _ scan: SegmentScan, isFirst: Bool, isLast: Bool
  ) {
    do throws(StorageError) {
      try fold.begin(segment, head, isFirst: isFirst)
    } catch {
      // Otherwise damage that was reported before explains the gap.
      if summary.isComplete { damage(error) }
    }
    if isFirst { summary.firstIndex = segment.header.firstIndex }
    for extent in scan.records {
      do throws(StorageError) {
        var items: [(RecordItem, payload: [UInt8])] = []
        try segment.forEachItem(of: extent, scratch: scratch) { (item, body) throws(StorageError) in
          items.append((item, item.entry.map { Array(body[$0.payload]) } ?? []))
        }
        for (item, payload) in items { take(item, payload, at: extent, in: segment) }
      } catch {
        damage(error)
      }
    }
    do throws(StorageError) { try LogFold.check(fold.seal, of: segment, isLast: isLast) } catch {
      damage(error)
    }
    if scan.tornSectors > 0 {
      findings.add(
        Finding(
          .note, path: segment.path, offset: UInt64(scan.end) * UInt64(Sector.bytes),
          "record \(scan.nextRecord) is incomplete: the process ended while writing it, and it was never "
            + "acknowledged; the next start cuts it off"))
    }
  }

  private mutating func take(
    _ item: RecordItem, _ payload: [UInt8], at extent: RecordExtent, in segment: SegmentFile
  ) {
    do throws(StorageError) {
      try fold.take(item, at: extent, in: segment)
    } catch {
      guard let (index, term, _) = item.entry, fold.seal == nil else { return damage(error) }
      if summary.isComplete { damage(error) }
      fold.skip(to: index, term: term, at: extent, in: segment)
    }
    guard let index = item.entry?.index else { return }
    summary.entries += 1
    var encoded: EncodedCommand = EncodedCommand(payload)
    if case .placedEntry(_, _, let pack, _, _) = item {
      guard let entry = PlacedEntry(decoding: payload, pack: pack) else {
        return damage(segment.damaged(extent.sector, "entry \(index.rawValue) has invalid pack locations"))
      }
      do { encoded = try entry.load(from: packs, owner: PlacedPieces.Owner()) } catch {
        return summary.unreadable.append((index, error))
      }
    }
    do {
      _ = try Command(decoding: encoded)
    } catch {
      damage(segment.damaged(extent.sector, "entry \(index.rawValue) holds no command: \(error.detail)"))
    }
  }

  /// A spare holds no data, so damage in it is only a note.
  private func inspectSpare(_ path: String, below generation: UInt64) {
    do throws(StorageError) {
      let damage = try SpareSegments.firstDamage(
        in: try fileSystem.open(path, .read), below: generation, scratch: scratch, advance: meter.advance)
      guard let damage else { return }
      findings.add(
        Finding(
          .note, path: path, offset: damage,
          "this spare is damaged here; nothing is lost, and the next start removes it"))
    } catch {
      findings.add(Finding(.note, path: path, offset: error.offset, error.detail))
    }
  }
}
