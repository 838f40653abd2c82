public import StreamDiffCore

/// The replica's log on disk: segment files of records, each record one group commit.
///
/// `append`, `save` and `truncate` collect changes; `sync` writes them with one call and makes them durable with one
/// sync. Reads see changes before they are synced. Opening checks every byte of every segment: an incomplete last
/// record is cut off and reported in `tornTail`; any other deviation from what was written is an error that names the
/// file and the offset.
///
/// The owner has to check what the log alone cannot: that `firstIndex` is at most one after the last applied entry, and
/// that `lastIndex` is not below an entry known to be committed.
///
/// After an error of `sync` the log stops: the kernel may have dropped pages that it could not write, so a later
/// success would prove nothing. One thread at a time uses a log (hence unchecked: it moves to the thread that owns it).
public final class WriteAheadLog: RaftLog, @unchecked Sendable {
  public static let defaultSegmentBytes = 64 << 20

  /// Largest size of one record's items, and so of one write and one read.
  static let recordBytes = 4 << 20

  /// The first entry that was not dropped; one past `lastIndex` if there is none.
  public var firstIndex: LogIndex { map.firstIndex }
  /// The last entry, durable or not; `firstIndex - 1` if there is none.
  public var lastIndex: LogIndex { LogIndex(endIndex.rawValue - 1) }
  public var lastTerm: Term { pending.last?.term ?? map.lastTerm }
  /// The hard state saved last, durable or not.
  public var hardState: HardState { head.hardState }
  /// Which state belongs to the log.
  public var state: StateRecord { head.state }
  private var head: LogHead
  /// What a restart would find. Its commit index is never past the last durable entry.
  private var durable: LogHead
  /// The torn record that opening cut off, if there was one.
  public let tornTail: TornTail?
  package let packs: LogPacks
  /// Bytes that the log occupies, without the unwritten part of the last segment. Pieces in packs count before compression.
  public var retainedBytes: UInt64 {
    segments.dropLast().reduce(UInt64(tail.sector) * UInt64(Sector.bytes) + pieces.totalBytes) {
      $0 + UInt64($1.header.sectors) * UInt64(Sector.bytes)
    }
  }

  private let directory: String
  private let fileSystem: any FileSystem
  private let segmentBytes: Int
  /// The size of the first segment, and of one that follows a segment full of places.
  private let smallSegmentBytes: Int
  private let spares: SpareSegments
  private let scratch = ScratchBuffer()
  private let itemLimit: Int

  /// The last segment whose map is, or was to be, in a file.
  private var mapped: UInt64 = 0
  /// Oldest first; new records go to the last one. Never empty.
  private(set) var segments: [SegmentFile]
  private(set) var map: LogMap
  private(set) var pieces: SegmentPieces = SegmentPieces()
  /// Position of the next record in the last segment.
  private var tail: RecordExtent

  private var buffer: RecordBuffer
  private(set) var pending: [LogEntry] = []
  private var pendingBytes = 0
  /// The part of `pendingBytes` that the record leaves to packs, or a little less.
  private var placedBytes: Int = 0
  private var pendingTruncation: (from: LogIndex, previousTerm: Term)?
  private(set) var failure: StorageError?
  let reader = RecordReader()

  /// Opens the log in `directory`; creates both if they are missing.
  /// - Parameters:
  ///   - segmentBytes: size of new segments, a multiple of 4096. The first of a new log is smaller, so that the start
  ///     does not wait for zeros to be written.
  ///   - preparesSpares: whether `prepareSpares` has a separate thread. If not, it fills spare segments on the caller's. Without a
  ///     spare, a new segment is allocated when it is needed, which is slower to sync.
  ///   - fillsSpares: whether `prepareSpares` makes new spares. If not, only recycled segments become spares.
  public init(
    opening directory: String, fileSystem: any FileSystem = PosixFileSystem(),
    segmentBytes: Int = defaultSegmentBytes, preparesSpares: Bool = true, fillsSpares: Bool = true
  ) throws(StorageError) {
    precondition(segmentBytes % 4096 == 0 && segmentBytes >= 8192, "segments of \(segmentBytes) bytes")
    self.directory = directory
    self.fileSystem = fileSystem
    self.segmentBytes = segmentBytes
    let firstSegmentBytes = min(segmentBytes, Self.defaultSegmentBytes / 8)
    smallSegmentBytes = firstSegmentBytes
    // The sectors of an empty segment, without the header page and the seal.
    let sectors = firstSegmentBytes / Sector.bytes - Sector.perPage - 1
    itemLimit = min(Self.recordBytes, sectors * Sector.payloadBytes - RecordItem.recordHeadBytes)
    buffer = RecordBuffer(bodyBytes: itemLimit)

    try fileSystem.createDirectory(directory)
    packs = try LogPacks(in: directory, on: fileSystem, segmentBytes: segmentBytes)
    let names = try fileSystem.list(directory)
    let found = names.compactMap { SegmentFile.generation(ofName: $0) }.sorted()
    spares = try SpareSegments(
      adopting: names, lastGeneration: found.last, in: directory, fileSystem: fileSystem,
      segmentBytes: segmentBytes, hasThread: preparesSpares, fills: fillsSpares)
    if found.isEmpty {
      let header = SegmentHeader(
        sectors: UInt32(firstSegmentBytes / Sector.bytes), firstIndex: LogIndex(1), previousTerm: .zero)
      let path = directory + "/filling-first"
      try SpareSegments.fill(path, bytes: firstSegmentBytes, in: fileSystem)
      let segment = try SegmentFile.activate(
        path, generation: 1, header: header, head: LogHead(), in: directory, of: fileSystem,
        buffer: &buffer)
      segments = [segment]
      map = LogMap()
      (head, durable) = (LogHead(), LogHead())
      tail = RecordExtent(number: 1, sector: SegmentFile.headerSectors, sectors: 0)
      tornTail = nil
    } else {
      var recovery = LogRecovery(
        directory: directory, fileSystem: fileSystem, scratch: scratch,
        maximumSectors: UInt32(RecordBuffer.sectors(forBody: Self.recordBytes) + Sector.perPage))
      try recovery.run(found)
      (segments, map) = (recovery.segments, recovery.map)
      (head, durable) = (recovery.head, recovery.head)
      (tail, tornTail, mapped) = (recovery.tail, recovery.tornTail, recovery.mapped)
      pieces = recovery.pieces
    }
    packs.files.reserve(through: pieces.lastPack)
    packs.remove(through: .max, except: pieces.packs)
    for name in names where SegmentMap.generation(ofName: name).map({ $0 < segments[0].generation }) == true {
      try SpareSegments.discard(directory + "/" + name, in: fileSystem)
    }
  }

  deinit { spares.close() }

  /// Ends the background work and refuses all further calls. Changes that were not synced are lost.
  public func close() {
    spares.close()
    failure = failure ?? StorageError(.closed, path: directory, "the log was closed")
  }

  /// Starts filling spare segments in the background. Call it when the log is idle: filling costs disk bandwidth, while
  /// allocating a segment without a spare takes almost no time.
  public func prepareSpares() { spares.prepare() }

  // MARK: Writing

  /// Adds entries after the last. Durable after `sync`; a full record is written at once.
  public func append(_ entries: [LogEntry]) throws(StorageError) {
    try checkUsable()
    for entry in entries {
      precondition(
        entry.index == endIndex, "entry \(entry.index.rawValue) appended after \(lastIndex.rawValue)")
      precondition(entry.term >= lastTerm, "term \(entry.term.rawValue) after \(lastTerm.rawValue)")
      let bytes = RecordItem.entryHeadBytes + entry.encoded.count
      let fixed = RecordItem.hardStateBytes + RecordItem.truncationBytes
      guard bytes + fixed <= itemLimit else {
        throw StorageError(
          .tooLarge, path: directory,
          "entry of \(entry.encoded.count) bytes, a record takes \(itemLimit - fixed - RecordItem.entryHeadBytes)"
        )
      }
      // A reader loads the pieces of a whole record, so they have a limit too.
      let (total, placed): (Int, Int) = (pendingBytes + bytes + fixed, placedBytes(of: entry))
      if total - placedBytes - placed > itemLimit || total > max(itemLimit, segmentBytes / 4) { try sync() }
      pending.append(entry)
      pendingBytes += bytes
      placedBytes += placed
    }
  }

  /// A place takes less than a 32nd of the size of its piece.
  private func placedBytes(of entry: LogEntry) -> Int {
    guard let places = entry.encoded.places, packs.holds(places) else { return 0 }
    return places.valueBytes / 32 * 31
  }

  /// Replaces the hard state. Term and vote are durable after `sync`. Save a new term before entries of that term.
  ///
  /// The commit index is a hint of how far a restart may apply at once. The next record stores it; no sync is made for
  /// it alone. It may include entries that `append` adds before the next `sync`, but what is stored never points past
  /// the entries that are durable with it.
  public func save(_ state: HardState) throws(StorageError) {
    try checkUsable()
    head.hardState = state
  }

  /// Removes entry `index` and all later ones, which a newer leader replaces. Durable after `sync`.
  /// - Parameter index: not before `firstIndex`, and after every committed entry. Past the end it has no effect.
  public func truncate(from index: LogIndex) throws(StorageError) {
    try checkUsable()
    precondition(index >= firstIndex, "truncation at \(index.rawValue), before \(firstIndex.rawValue)")
    guard index < endIndex else { return }
    precondition(
      index > durable.hardState.commit,
      "truncation at \(index.rawValue), but \(durable.hardState.commit.rawValue) is committed")
    if index >= map.endIndex {
      pending.removeLast(Int(endIndex - index))
    } else {
      pending.removeAll()
      let previousTerm = map.term(at: LogIndex(index.rawValue - 1)) ?? .zero
      map.truncate(from: index, previousTerm: previousTerm)
      pendingTruncation = (index, previousTerm)
    }
    pendingBytes = pending.reduce(0) { $0 + RecordItem.entryHeadBytes + $1.encoded.count }
    placedBytes = pending.reduce(0) { $0 + placedBytes(of: $1) }
  }

  /// Makes all collected changes durable, with one write and one sync for each record of at most 4 MiB. Has no effect
  /// without changes; a new commit index alone is none.
  public func sync() throws(StorageError) {
    try checkUsable()
    let former = durable.hardState
    let hasNewVote = (hardState.term, hardState.vote) != (former.term, former.vote)
    guard !pending.isEmpty || pendingTruncation != nil || hasNewVote else { return }
    do {
      try writeRecord()
    } catch {
      throw stopped(by: error)
    }
  }

  /// Drops the segments that hold only entries up to `index`. Call it when the effects of these entries are durable in
  /// the state. The files become spares. Has no effect while a truncation or an entry with places waits for `sync`.
  public func drop(through index: LogIndex) throws(StorageError) {
    try checkUsable()
    // A crash would bring the truncated entries back, and a segment that holds the first of them must not be missing.
    // And pending entries that fit a record only without their pieces must keep their packs.
    guard pendingTruncation == nil, placedBytes == 0 else { return }
    while segments.count > 1, let oldest = segments.first {
      guard map.canDrop(oldest.generation, through: index) else { return }
      do {
        map.drop(through: oldest.generation)
        segments.removeFirst()
        try spares.recycle(oldest.path, size: UInt64(oldest.header.sectors) * UInt64(Sector.bytes))
        // Synced one by one: after a crash, a gap in the generations would count as a missing segment.
        try fileSystem.syncDirectory(directory, .logSegmentDropped)
        pieces.drop(oldest.generation)
        packs.remove(through: pieces.lastPack, except: pieces.packs)
        if oldest.generation <= mapped {
          // The next start removes what is left.
          try? SpareSegments.discard(directory + "/" + SegmentMap.name(of: oldest.generation), in: fileSystem)
        }
      } catch {
        throw stopped(by: error)
      }
    }
  }

  /// The disk space that `endPacks` takes.
  package var bytesToEndPacks: UInt64 {
    pieces.bytes(in: active.generation) > 0 ? UInt64(smallSegmentBytes) : 0
  }

  /// Ends the current pack, and the current segment if it names packs, so that `drop` can free them.
  package func endPacks() throws(StorageError) {
    try sync()
    packs.end()
    packs.remove(through: .max, except: pieces.packs)
    guard bytesToEndPacks > 0 else { return }
    do { try startSegment(isSmall: true) } catch { throw stopped(by: error) }
  }

  /// Maps of segments that are kept although they hold only entries up to `index`. With their files beside them, the next
  /// start reads only what it needs.
  /// - Parameter index: an entry up to which the state is durable.
  public func takeMaps(through index: LogIndex) -> [SegmentMap] {
    guard pendingTruncation == nil else { return [] }
    var maps: [SegmentMap] = []
    for (segment, next) in zip(segments, segments.dropFirst().dropLast()) where segment.generation > mapped {
      // A start has to read a segment that names packs.
      guard map.canDrop(segment.generation, through: index), pieces.bytes(in: segment.generation) == 0,
        let part = map.part(segment.generation, end: next.header.firstIndex)
      else { break }
      maps.append(part)
      mapped = segment.generation
    }
    return maps
  }

  /// Notes durably which state belongs to the log, in the head of a new segment.
  ///
  /// If the state's base is another entry than the log holds in its place, or lies outside it, all entries are dropped, and the log
  /// goes on behind the base. The term rises to that of the base if it is lower.
  public func begin(with state: StateRecord) throws(StorageError) {
    try sync()
    do throws(StorageError) {
      let base = state.base
      let isNew = state.number != head.state.number && term(at: base.index) != base.term
      durable.state = state
      if state.number != head.state.number {
        if base.term > durable.hardState.term { durable.hardState = HardState(term: base.term, vote: .none) }
        durable.hardState.commit = max(isNew ? .zero : durable.hardState.commit, base.index)
      }
      if isNew { map = LogMap(firstIndex: base.index + 1, previousTerm: base.term) }
      head = durable
      try startSegment()
    } catch {
      throw stopped(by: error)
    }
  }

  var endIndex: LogIndex { map.endIndex + UInt64(pending.count) }

  private func checkUsable() throws(StorageError) {
    if let failure { throw failure }
    // A disk that failed to sync a spare cannot be trusted with records.
    if let error = spares.failure { throw stopped(by: error) }
  }

  /// Stops the log for good: the kernel drops pages that it could not write, so a later success would prove nothing.
  private func stopped(by error: StorageError) -> StorageError {
    failure = StorageError(.closed, path: directory, "the log stopped after: \(error)")
    return error
  }

  private func writeRecord() throws(StorageError) {
    if let truncation = pendingTruncation {
      buffer.append(truncationFrom: truncation.from, previousTerm: truncation.previousTerm)
    }
    var placed: [PlacedPieces] = []
    for entry in pending {
      guard let places = entry.encoded.places, packs.holds(places) else {
        buffer.append(entry)
        continue
      }
      buffer.append(entry, at: places)
      placed.append(places)
    }
    // A full record, which `append` writes at once, may end before the committed entry.
    var state = hardState
    state.commit = min(state.commit, lastIndex)
    if state != durable.hardState { buffer.append(state) }

    let sectors = UInt32(buffer.sectors)
    let isFullOfPlaces: Bool = pieces.bytes(in: active.generation) >= segmentBytes
    if isFullOfPlaces || tail.sector + sectors >= active.header.sectors {
      // The new segment's head shows a truncation before the record does: the term that caused it must be in it, too.
      durable.hardState = HardState(term: state.term, vote: state.vote, commit: durable.hardState.commit)
      try startSegment(isSmall: isFullOfPlaces)
    }
    let segment = active
    let extent = RecordExtent(number: tail.number, sector: tail.sector, sectors: sectors)
    try write(extent, to: segment)
    map.append(pending, generation: segment.generation, extent: extent)
    for places in placed {
      pieces.add(bytes: places.valueBytes, in: places.pack, at: extent, of: segment.generation)
    }
    pending.removeAll(keepingCapacity: true)
    (pendingBytes, placedBytes, pendingTruncation, durable.hardState) = (0, 0, nil, state)
  }

  private var active: SegmentFile { segments[segments.count - 1] }

  /// Writes the record in `buffer` to `extent`, makes it durable and moves the tail past it.
  private func write(_ extent: RecordExtent, to segment: SegmentFile) throws(StorageError) {
    let offset = UInt64(extent.sector) * UInt64(Sector.bytes)
    try buffer.finish(at: extent.sector, generation: segment.generation, record: extent.number) {
      (bytes) throws(StorageError) in try segment.file.write(bytes, at: offset, .logRecordWrite)
    }
    try segment.file.sync(.logRecord)
    tail = RecordExtent(number: extent.number + 1, sector: extent.sector + extent.sectors, sectors: 0)
  }

  /// Starts a new segment. It is durable before the seal that names it.
  private func startSegment(isSmall: Bool = false) throws(StorageError) {
    let generation = active.generation + 1
    let bytes: Int = isSmall ? smallSegmentBytes : segmentBytes
    var path = bytes == segmentBytes ? spares.take() : nil
    if path == nil {
      let allocated = directory + "/filling-" + String(generation, radix: 16) + "-now"
      try fileSystem.open(allocated, .replace(.logSegmentCreate)).allocate(
        UInt64(bytes), .logSegmentAllocate)
      path = allocated
    }
    let header = SegmentHeader(
      sectors: UInt32(bytes / Sector.bytes), firstIndex: map.endIndex, previousTerm: map.lastTerm)
    var small = RecordBuffer(bodyBytes: 256)
    let next = try SegmentFile.activate(
      path ?? "", generation: generation, header: header, head: durable, in: directory, of: fileSystem,
      buffer: &small)
    try SegmentFile.seal(active, at: tail, next: generation, buffer: &small)
    segments.append(next)
    tail = RecordExtent(number: 1, sector: SegmentFile.headerSectors, sectors: 0)
  }
}
