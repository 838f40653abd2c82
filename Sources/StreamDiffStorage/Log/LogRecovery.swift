import StreamDiffCore

/// Reads the log that an earlier process left, and prepares it for new records.
struct LogRecovery {
  let directory: String
  let fileSystem: any FileSystem
  let scratch: ScratchBuffer
  /// Largest size of a record.
  let maximumSectors: UInt32

  private(set) var segments: [SegmentFile] = []
  private var fold = LogFold()
  private(set) var tail = RecordExtent(number: 1, sector: SegmentFile.headerSectors, sectors: 0)
  private(set) var tornTail: TornTail?
  /// The last segment that was taken with its map.
  private(set) var mapped: UInt64 = 0
  /// The last record of each segment; `nil` in an empty one, and where it was not read.
  private var lastRecords: [RecordExtent?] = []

  var map: LogMap { fold.map }
  var head: LogHead { fold.head }
  var pieces: SegmentPieces { fold.pieces }

  init(directory: String, fileSystem: any FileSystem, scratch: ScratchBuffer, maximumSectors: UInt32) {
    self.directory = directory
    self.fileSystem = fileSystem
    self.scratch = scratch
    self.maximumSectors = maximumSectors
  }

  /// - Parameter generations: those of the segments in the directory, ascending; at least one.
  mutating func run(_ generations: [UInt64]) throws(StorageError) {
    // A killed process may have renamed and written files without syncing them. They are part of the log from now on,
    // so they are synced first.
    try fileSystem.syncDirectory(directory, .recoveredDirectory)
    if let last = generations.last, last > SegmentFile.maximumGeneration {
      throw StorageError(
        .damaged, path: directory + "/" + SegmentFile.name(of: last), offset: 0, "no log has so many segments"
      )
    }
    var readsAll = false
    for (index, generation) in generations.enumerated() {
      guard index == 0 || generation == generations[index - 1] + 1 else {
        throw SegmentFile.missing(generations[index - 1] + 1, in: directory)
      }
      // The last two may not be durable yet.
      if !readsAll, index < generations.count - 2, try takeMap(of: generation, isFirst: index == 0) {
        continue
      }
      readsAll = true
      try read(generation, isFirst: index == 0, isLast: index == generations.count - 1)
    }
    try makeDurable()
  }

  /// Makes durable what was read. It may be in the page cache only, even after a failed sync: the kernel then treats
  /// pages that it could not write as clean, and a later sync does not write them. So the two records that may have
  /// been unsynced are written again, the last one and the seal of the previous segment, and zeros over the remains of
  /// a torn record.
  private func makeDurable() throws(StorageError) {
    for index in segments.indices.suffix(2) {
      let segment = segments[index]
      let isLast = index == segments.count - 1
      try segment.rewrite(
        lastRecords[index], from: tail.sector,
        zeros: isLast ? min(segment.header.sectors - tail.sector, maximumSectors) : 0, scratch: scratch)
      try segment.file.sync(.recoveredSegment)
    }
  }

  /// Takes a segment with its map: its entries are read when somebody needs them.
  /// - Returns: `false` if there is no map that fits.
  private mutating func takeMap(of generation: UInt64, isFirst: Bool) throws(StorageError) -> Bool {
    guard let map = SegmentMap.read(generation, in: directory, fileSystem) else { return false }
    let path = directory + "/" + SegmentFile.name(of: generation)
    let (segment, _) = try SegmentFile.open(path, generation: generation, in: fileSystem, scratch: scratch)
    guard fold.take(map, isFirst: isFirst) else { return false }
    segments.append(segment)
    lastRecords.append(nil)
    mapped = generation
    return true
  }

  private mutating func read(_ generation: UInt64, isFirst: Bool, isLast: Bool) throws(StorageError) {
    let path = directory + "/" + SegmentFile.name(of: generation)
    let (segment, head) = try SegmentFile.open(
      path, generation: generation, in: fileSystem, scratch: scratch)
    let scan = try SegmentScan(segment, isLast: isLast, scratch: scratch)
    try fold.begin(segment, head, isFirst: isFirst)
    for extent in scan.records {
      try segment.forEachItem(of: extent, scratch: scratch) { (item, _) throws(StorageError) in
        try fold.take(item, at: extent, in: segment)
      }
    }
    tail = RecordExtent(number: scan.nextRecord, sector: scan.end, sectors: 0)
    segments.append(segment)
    lastRecords.append(scan.records.last)
    if scan.tornSectors > 0 {
      tornTail = TornTail(
        path: path, offset: UInt64(scan.end) * UInt64(Sector.bytes),
        bytes: UInt64(scan.tornSectors) * UInt64(Sector.bytes))
    }
    try check(fold.seal, of: segment, isLast: isLast)
  }

  private func check(_ seal: UInt64?, of segment: SegmentFile, isLast: Bool) throws(StorageError) {
    try LogFold.check(seal, of: segment, isLast: isLast)
    guard !isLast, seal == nil else { return }
    // The process ended after it created the successor and before it sealed this segment.
    var buffer = RecordBuffer(bodyBytes: 256)
    try SegmentFile.seal(segment, at: tail, next: segment.generation + 1, buffer: &buffer)
  }
}
