/// The file of a history. It is a cache: a release that cannot read it starts with an empty history. Numbers without a size are
/// varints.
///
///     "SDPH" | 1 | keyspace | state u64 | known index u64 | digest | cleared at u64 | count | steps | CRC-32C of all before
///     step:  index u64 | `RootPatchHeader` | bytes u64 | CRC-32C | features | `ChangeSample` | 0, or 1 | changed | unchanged
///     changed, unchanged:  count | each: key of the record | 1 if deleted, plus 2 if present | fingerprint u64 | old bytes u64
///
/// The features are those that the patch may use. The reader skips them, because every receiver of patches has all of them.
extension PatchHistory {
  package static let maximumFileBytes: Int = 8 << 20
  private static let magic: [UInt8] = Array("SDPH".utf8) + [1]

  package var encoded: [UInt8] {
    var writer = PackedWriter(bytes: Self.magic)
    writer.append(Int(keyspace))
    writer.bytes.append(littleEndian: stateNumber)
    writer.bytes.append(littleEndian: known.index.rawValue)
    known.versions.append(to: &writer.bytes)
    writer.bytes.append(littleEndian: clearedAt.rawValue)
    writer.append(steps.count)
    for step in steps { writer.append(step) }
    return ChecksumPlace.last.adding(to: writer.bytes)
  }

  package init(decoding bytes: [UInt8]) throws(SyncProtocolError) {
    guard let body = ChecksumPlace.last.content(of: bytes), body.starts(with: Self.magic) else {
      throw .violation("a history of patches is damaged, or has a newer format")
    }
    var reader = PackedReader(Array(body.dropFirst(Self.magic.count)))
    keyspace = UInt32(try reader.number("keyspace", atMost: Int(UInt32.max)))
    stateNumber = try reader.integer(bytes: 8)
    known = (LogIndex(UInt64(try reader.size())), try reader.digest())
    clearedAt = LogIndex(UInt64(try reader.size()))
    for _ in 0..<(try reader.number("number of steps", atMost: RootPatchPolicy.chainLength)) {
      steps.append(try reader.step())
    }
  }
}

extension PackedWriter {
  fileprivate mutating func append(_ step: PatchHistory.Step) {
    bytes.append(littleEndian: step.index.rawValue)
    bytes += step.header.encoded
    bytes.append(littleEndian: UInt64(step.byteCount))
    append(Int(step.checksum.rawValue))
    append(Int(RootPatch.allFeatures))
    step.sample.append(to: &self)
    guard let footprint = step.footprint else { return append(0) }
    append(1)
    append(footprint.entries)
    append(footprint.unchanged)
  }

  private mutating func append(_ entries: [PatchFootprint.Entry]) {
    var previous: [UInt8] = []
    append(entries.count)
    for entry in entries {
      append(key: entry.path + [0], after: &previous)
      append((entry.isDeleted ? 1 : 0) + (entry.before == nil ? 0 : 2))
      bytes.append(littleEndian: entry.before ?? 0)
      bytes.append(littleEndian: UInt64(entry.oldBytes))
    }
  }
}

extension PackedReader {
  fileprivate mutating func size() throws(SyncProtocolError) -> Int {
    let size = try integer(bytes: 8)
    guard size < 1 << 58 else { throw .violation("a number in a history of patches is too large") }
    return Int(size)
  }

  fileprivate mutating func step() throws(SyncProtocolError) -> PatchHistory.Step {
    let index = LogIndex(UInt64(try size()))
    guard let header = try? RootPatchHeader(decoding: take(RootPatchHeader.byteCount)) else {
      throw .violation("a step has no valid header")
    }
    let byteCount = try size()
    let checksum = CRC32C(rawValue: UInt32(try number("checksum", atMost: Int(UInt32.max))))
    _ = try number("set of features", atMost: Int(UInt32.max))
    return PatchHistory.Step(
      index: index, header: header, byteCount: byteCount, checksum: checksum,
      sample: try ChangeSample(from: &self), footprint: try footprint())
  }

  private mutating func footprint() throws(SyncProtocolError) -> PatchFootprint? {
    guard try number("presence of a footprint", atMost: 1) == 1 else { return nil }
    var footprint = PatchFootprint(try entries())
    footprint.unchanged = try entries()
    return footprint
  }

  private mutating func entries() throws(SyncProtocolError) -> [PatchFootprint.Entry] {
    var entries: [PatchFootprint.Entry] = []
    var previous: [UInt8] = []
    for _ in 0..<(try number("number of paths", atMost: 4096)) {
      let path = Array(try key(after: &previous).dropLast())
      let flags = try number("flags of a path", atMost: 3)
      let fingerprint = try integer(bytes: 8)
      entries.append(
        PatchFootprint.Entry(
          path: path, before: flags & 2 == 0 ? nil : fingerprint, oldBytes: try size(),
          isDeleted: flags & 1 == 1))
    }
    return entries
  }
}
