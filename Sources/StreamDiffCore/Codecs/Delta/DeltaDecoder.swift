/// A receiver's content as it was compared, from which deltas are rebuilt. Calls may block.
package protocol DeltaBase: Sendable {
  /// Appends at most `limit` records with `lower <= key < upper`, in key order.
  func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws

  /// Visits the value of each key in turn. Throws at a value that is gone or damaged.
  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws

  /// For each key, the expectation that holds while its entry is unchanged; `.any` if the sink checks none.
  func expectations(of keys: [[UInt8]]) throws -> [Expectation]

  /// Whether `readValues` takes keys that do not ascend, such as the pieces of a file in file order.
  var readsInAnyOrder: Bool { get }
}

extension DeltaBase {
  package var readsInAnyOrder: Bool { false }
}

/// Rebuilds the operations of a `DeltaGroup`. The group may be hostile: the output never exceeds one command, and is
/// returned only if it has the sender's SHA-256.
///
/// The decoder first lays out all values, with gaps for what the base has. It then reads each base value once.
package struct DeltaDecoder {
  private struct Entry {
    var action: DeltaGroup.Action
    var key: [UInt8]
    /// `nil`: the base has it.
    var expectation: Expectation?
    /// A range of `values`.
    var value = 0..<0
    var literalBytes = 0
    var isHeld: Bool = false
    /// Gaps that list other entries of the group.
    var items: [(offset: Int, entry: Int)] = []

    var isPut: Bool { action == .put || action == .putContent }
  }

  /// Upper bound of an encoded operation's bytes beside the key and value in a group.
  private static let operationOverhead = 48 + Digest.byteCount

  private static let readAheadRecords = 32

  private let base: any DeltaBase
  private let memory: DeltaMemory
  private let isPacked: Bool
  private let digest: Digest
  private var program: PackedReader
  private var literals: PackedReader
  private var entries: [Entry] = []
  private var values: [UInt8] = []
  /// Gaps in `values`, by the key of the base value that fills them.
  private var gaps: [[UInt8]: [(offset: Int, source: StoredExtent)]] = [:]
  /// In a packed group, the ranges of `values` that literals fill, and those that blocks fill.
  private var literalRanges: [Range<Int>] = []
  private var blockRanges: [Range<Int>] = []
  private var room = ChunkReader.runBytes
  private var reusedBytes = 0
  private var lastKey: [UInt8] = []
  private var lastStoredKey: [UInt8] = []
  private var nextBlock = 0
  private var nextFineBlock = 0
  private var nextItem = 0
  private var nextHeld: Int = 0
  /// The ranges of `values` that this group adds to the held pieces, and the gaps that repeat one of those.
  private var newlyHeld: [Range<Int>] = []
  private var repeats: [(offset: Int, source: Range<Int>)] = []
  /// The records that follow `start` in the base.
  private var readAhead: (start: [UInt8], records: [DigestRecord]) = ([], [])

  /// - Returns: the operations, and how many of their bytes came from the base.
  /// - Throws: `.dataLoss` after a hash collision or a change of the base; other codes for a malformed group.
  package static func rebuild(
    _ group: DeltaGroup, from base: any DeltaBase, memory: inout DeltaMemory
  ) throws(SyncProtocolError) -> (operations: EncodedOperations, reusedBytes: Int) {
    var decoder = try DeltaDecoder(group, base, memory)
    do {
      for _ in 0..<group.count { try decoder.parseEntry() }
      guard decoder.program.isAtEnd, decoder.isPacked || decoder.literals.isAtEnd else {
        throw SyncProtocolError.violation("delta: a group has trailing bytes")
      }
      try decoder.fillGaps()
      if decoder.isPacked { try decoder.unpackLiterals(&memory.literals) }
      try decoder.holdAndRepeat()
      try decoder.completeKeysAndLists()
      try decoder.verify()
      return (try decoder.operations(), decoder.reusedBytes)
    } catch let error as SyncProtocolError {
      throw error
    } catch let error as OperationError {
      throw SyncProtocolError(.limit, "delta: \(error.detail)")
    } catch {
      throw .mismatch("\(error)")
    }
  }

  private init(_ group: DeltaGroup, _ base: any DeltaBase, _ memory: DeltaMemory) throws(SyncProtocolError) {
    var reader = PackedReader(group.body)
    self.base = base
    self.memory = memory
    digest = try reader.digest()
    isPacked = group.isPacked
    if isPacked { _ = try reader.take(1) }
    let length = try reader.number("length of the program")
    program = PackedReader(Array(try reader.take(length)))
    literals = reader
    values.reserveCapacity(group.body.count)
  }

  // MARK: Laying out

  private mutating func parseEntry() throws {
    let head = try program.number("kind of an operation")
    guard let action = DeltaGroup.Action(rawValue: head & 3),
      let expects = DeltaGroup.Expects(rawValue: head >> 2)
    else { throw SyncProtocolError.violation("delta: unknown kind of operation \(head)") }
    var entry = Entry(action: action, key: try program.key(after: &lastKey))
    try reserve(entry.key.count + Self.operationOverhead)
    switch expects {
    case .anything: entry.expectation = .any
    case .absence: entry.expectation = .absent
    case .digest: entry.expectation = .digest(try program.digest())
    case .compared: break
    }
    if action == .deleteShortKey {
      let record = try deletedRecord(entry.key)
      entry.key = record.key
      entry.expectation = entry.expectation ?? .digest(record.digest)
    }
    let start = values.count
    while entry.isPut, try parseInstruction(of: &entry) {}
    entry.value = start..<values.count
    if entry.isHeld { newlyHeld.append(entry.value) }
    entries.append(entry)
  }

  /// - Returns: `false` at the end of the value.
  private mutating func parseInstruction(of entry: inout Entry) throws -> Bool {
    let head = try program.number("instruction")
    let count = head >> 3
    switch DeltaGroup.Opcode(rawValue: head & 7) {
    case .end: return false
    case .literal where isPacked:
      try reserve(count)
      literalRanges.append(values.count..<values.count + count)
      values += repeatElement(0, count: count)
    case .literal:
      try reserve(count)
      values += try literals.take(count)
      entry.literalBytes += count
    case .blocks: nextBlock = try appendGaps(for: count, of: memory.blocks, near: nextBlock)
    case .fineBlocks: nextFineBlock = try appendGaps(for: count, of: memory.fineBlocks, near: nextFineBlock)
    case .storedValue:
      let record = try storedRecord()
      try appendGap(
        for: StoredExtent(key: record.key, valueBytes: record.valueBytes, range: 0..<record.valueBytes))
    case .storedItem:
      let record = try storedRecord()
      try reserve(ContentID.itemBytes)
      values += Self.item(key: record.key, valueBytes: record.valueBytes)
    case .groupItem:
      let index = nextItem + (try program.signedNumber("item number"))
      nextItem = index + 1
      try reserve(ContentID.itemBytes)
      entry.items.append((values.count, index))
      values += [UInt8](repeating: 0, count: ContentID.itemBytes)
    case .held where count == 0: entry.isHeld = true
    case .held where count == 1: try appendHeldValue()
    case .held, nil: throw SyncProtocolError.violation("delta: unknown instruction \(head)")
    }
    return true
  }

  private mutating func appendHeldValue() throws(SyncProtocolError) {
    let number = nextHeld + (try program.signedNumber("number of a held piece"))
    nextHeld = number + 1
    let position = number - memory.held.count
    guard number >= 0, position < newlyHeld.count else {
      throw .violation("delta: piece \(number) is not held")
    }
    guard let value = position < 0 ? memory.held.piece(number) : Array(values[newlyHeld[position]]) else {
      throw .mismatch("a repeated piece could not be kept in a temporary file")
    }
    try reserve(max(32, value.count))
    if position >= 0 { repeats.append((values.count, newlyHeld[position])) }
    values += value
    reusedBytes += value.count
  }

  /// - Returns: the block after the run.
  private mutating func appendGaps(for count: Int, of table: BlockTable, near previous: Int)
    throws(SyncProtocolError) -> Int
  {
    let first = previous + (try program.signedNumber("block number"))
    let start = values.count
    for extent in try table.extents(of: first..<first + count) { try appendGap(for: extent) }
    if isPacked { blockRanges.append(start..<values.count) }
    return first + count
  }

  private mutating func appendGap(for extent: StoredExtent) throws(SyncProtocolError) {
    // Tiny gaps count for more, so that their number is bounded too.
    try reserve(max(32, extent.range.count))
    gaps[extent.key, default: []].append((values.count, extent))
    values += [UInt8](repeating: 0, count: extent.range.count)
    reusedBytes += extent.range.count
  }

  private mutating func reserve(_ bytes: Int) throws(SyncProtocolError) {
    room -= bytes
    guard room >= 0 else {
      throw SyncProtocolError(.limit, "delta: a group expands to more than \(ChunkReader.runBytes) bytes")
    }
  }

  private mutating func storedRecord() throws -> DigestRecord {
    let shortKey = try program.key(after: &lastStoredKey)
    return try record(shortKey)
  }

  /// Finds the only entry with this short key.
  private func record(_ shortKey: [UInt8]) throws -> DigestRecord {
    var found: [DigestRecord] = []
    try base.readRecords(from: shortKey, to: Self.upperBound(of: shortKey), limit: 2, into: &found)
    return try Self.only(found, with: shortKey)
  }

  /// Like `record`, but reads ahead: deletions come in key order, and a seek costs as much as many records.
  private mutating func deletedRecord(_ shortKey: [UInt8]) throws -> DigestRecord {
    let upper = Self.upperBound(of: shortKey)
    let isCovered = readAhead.records.last.map { !KeyOrder.precedes($0.key, upper) } ?? false
    if !isCovered || KeyOrder.precedes(shortKey, readAhead.start) {
      var records: [DigestRecord] = []
      try base.readRecords(from: shortKey, to: nil, limit: Self.readAheadRecords, into: &records)
      readAhead = (shortKey, records)
    }
    let found = readAhead.records.drop { KeyOrder.precedes($0.key, shortKey) }.prefix {
      KeyOrder.precedes($0.key, upper)
    }
    return try Self.only(Array(found), with: shortKey)
  }

  private static func upperBound(of shortKey: [UInt8]) -> [UInt8] {
    shortKey + [UInt8](repeating: 0xff, count: Digest.byteCount - ContentID.digestBytes + 1)
  }

  private static func only(_ found: [DigestRecord], with shortKey: [UInt8]) throws -> DigestRecord {
    let missing = Digest.byteCount - ContentID.digestBytes
    guard found.count == 1, found[0].key.count == shortKey.count + missing else {
      throw SyncProtocolError.mismatch(
        "a piece of \(printable(ContentID.path(of: shortKey))) is missing or ambiguous")
    }
    return found[0]
  }

  private static func item(key: [UInt8], valueBytes: Int) -> [UInt8] {
    Array(key.suffix(Digest.byteCount)) + [UInt8](littleEndian: UInt32(valueBytes))
  }

  // MARK: Rebuilding

  private mutating func fillGaps() throws {
    let base = base
    let sources = gaps.sorted { KeyOrder.precedes($0.key, $1.key) }
    for batch in DeltaLimits.reads(of: sources, bytes: { $0.value[0].source.valueBytes }) {
      try base.readValues(of: batch.map(\.key)) { index, value in
        for (offset, source) in batch[batch.startIndex + index].value {
          guard value.byteCount == source.valueBytes else {
            throw SyncProtocolError.mismatch("a base value has changed")
          }
          let copied = unsafe value.extracting(source.range).withUnsafeBytes { unsafe [UInt8]($0) }
          values.replaceSubrange(offset..<offset + copied.count, with: copied)
        }
      }
    }
  }

  private mutating func unpackLiterals(_ history: inout LiteralHistory) throws(CodecError) {
    var blocks: [UInt8] = []
    for range in blockRanges { blocks += values[range] }
    let bytes = literalRanges.reduce(0) { $0 + $1.count }
    var rest = try history.unpack(Array(literals.rest), bytes: bytes, beside: blocks)[...]
    for range in literalRanges {
      values.replaceSubrange(range, with: rest.prefix(range.count))
      rest = rest.dropFirst(range.count)
    }
  }

  /// Copies the pieces that this group both holds and repeats, now that their own gaps are filled.
  private mutating func holdAndRepeat() throws(SyncProtocolError) {
    for (offset, source) in repeats {
      values.replaceSubrange(offset..<offset + source.count, with: Array(values[source]))
    }
    for range in newlyHeld {
      guard memory.held.append(Array(values[range])) else {
        throw SyncProtocolError(.limit, "delta: the held pieces of a round are too many or too large")
      }
    }
  }

  /// Appends the digests to the keys of pieces, then fills in the lists that name these pieces.
  private mutating func completeKeysAndLists() throws(SyncProtocolError) {
    var sha = SHA256()
    let lists = entries.indices.filter { !entries[$0].items.isEmpty }
    let pieces = entries.indices.filter { entries[$0].items.isEmpty && entries[$0].action == .putContent }
    let digests = unsafe SHA256.digests(of: values.span.bytes, in: pieces.map { entries[$0].value })
    for (index, digest) in zip(pieces, digests) { digest.append(to: &entries[index].key) }
    for index in lists {
      for (offset, listed) in entries[index].items {
        guard entries.indices.contains(listed), entries[listed].action == .putContent,
          entries[listed].items.isEmpty
        else { throw .violation("delta: operation \(listed) of a group is listed, but is no piece") }
        let item = Self.item(key: entries[listed].key, valueBytes: entries[listed].value.count)
        values.replaceSubrange(offset..<offset + item.count, with: item)
      }
      guard entries[index].action == .putContent else { continue }
      let value = values[entries[index].value]
      unsafe sha.update(value.span.bytes)
      sha.finish().append(to: &entries[index].key)
    }
  }

  private func verify() throws(SyncProtocolError) {
    var rebuilt = GroupDigest()
    for entry in entries where entry.isPut {
      rebuilt.add(entry.key[...])
      if entry.action == .put, isPacked || entry.literalBytes < entry.value.count {
        rebuilt.add(values[entry.value])
      }
    }
    guard rebuilt.finish() == digest else { throw .mismatch("the rebuilt values have another SHA-256") }
  }

  private func operations() throws -> EncodedOperations {
    var compared = try base.expectations(of: entries.filter { $0.expectation == nil }.map(\.key))[...]
    var bytes: [UInt8] = []
    bytes.reserveCapacity(ChunkReader.runBytes - room)
    var hasVerifiedPieces = true
    for entry in entries {
      let expectation = entry.expectation ?? compared.removeFirst()
      let key = entry.key
      let value = values[entry.value]
      if entry.isPut {
        try OperationEncoding.append(put: key.span, expecting: expectation, value: value.span, to: &bytes)
        // The decoder has computed the digest in the key only for `putContent`.
        if entry.action != .putContent, EncodedOperations.statedDigest(in: key.span) != nil {
          hasVerifiedPieces = false
        }
      } else {
        try OperationEncoding.append(deleting: key, expecting: expectation, to: &bytes)
      }
    }
    var operations = EncodedOperations(checked: bytes, count: entries.count)
    operations.hasVerifiedPieces = hasVerifiedPieces
    return operations
  }
}
