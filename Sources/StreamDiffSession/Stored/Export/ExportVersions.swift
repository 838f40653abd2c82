package import StreamDiffCore

/// The section of an export that holds its versions. It lies between the index and the footer:
///
///     block*   as in `ExportFormat`, but its frame holds `VersionChange`s
///     list     number of keyspaces u32 | for each: its position in the manifest u32 | length u32 | `TaggedHistory.encode`
///              | for each older version: number of blocks u32 | the length of each u32
///              | number of ledgers u32 | for each: its keyspace's position u32 | length u32 | `ReleaseLedger.encode`
///              | zeros | CRC32C u32
///     seal     zeros | CRC32C u32 of all bytes from the start of the index
///
/// The blocks of a version turn the next version into it. Release 0.3.0 takes everything up to the footer for the index, and
/// skips this section like the zeros. It accepts the file because of the seal. Release 0.9.0 skips the ledgers likewise.
struct ExportVersions: Sendable {
  /// Where the footer says that the parts begin.
  struct Offsets: Sendable {
    let index: Int
    let blocks: Int
    let list: Int
    let seal: Int
  }

  let offsets: Offsets
  private(set) var histories: [KeyspaceName: TaggedHistory] = [:]
  /// For each of a history's older versions.
  private(set) var blocks: [KeyspaceName: [[Range<Int>]]] = [:]

  /// - Returns: `nil` if the list is malformed, or contradicts the manifest.
  init?(list: [UInt8], at offsets: Offsets, of manifest: SnapshotManifest) {
    self.offsets = offsets
    var reader = LittleEndianReader(list)
    var offset: Int = offsets.blocks
    guard let count = reader.u32() else { return nil }
    for _ in 0..<count {
      guard let position = reader.u32().map({ Int($0) }), position < manifest.keyspaces.count,
        let encoded = reader.field(.u32), let history = TaggedHistory(decoding: encoded)
      else { return nil }
      let keyspace: SnapshotManifest.Keyspace = manifest.keyspaces[position]
      guard history.head.position == keyspace.position, keyspace.deadlines == nil,
        histories.updateValue(history, forKey: keyspace.name) == nil
      else { return nil }
      for _ in history.older {
        guard let count = reader.u32() else { return nil }
        var ranges: [Range<Int>] = []
        for _ in 0..<count {
          guard let length = reader.u32().map({ Int($0) }), length > 0,
            length.isMultiple(of: ExportFormat.pageBytes), length <= offsets.list - offset
          else { return nil }
          ranges.append(offset..<offset + length)
          offset += length
        }
        blocks[keyspace.name, default: []].append(ranges)
      }
    }
    guard offset == offsets.list else { return nil }
    // Without ledgers, the padding reads as a count of zero, or is too short for one.
    for _ in 0..<(reader.u32() ?? 0) {
      guard let position = reader.u32().map({ Int($0) }), position < manifest.keyspaces.count,
        let encoded = reader.field(.u32), let ledger = ReleaseLedger(decoding: encoded),
        histories[manifest.keyspaces[position].name] != nil
      else { return nil }
      histories[manifest.keyspaces[position].name]?.ledger = ledger
    }
  }
}

/// Builds the end of an export with versions, while their blocks are written.
package struct ExportVersionWriter: Sendable {
  /// A block ends with the change that reaches this plain size.
  package static let blockBytes = ExportFormat.blockBytes

  /// The index as a part of the file.
  package let index: [UInt8]
  private let indexOffset: Int
  private var end: Int
  private var checksum: CRC32C
  private var keyspaces: UInt32 = 0
  private var list: [UInt8] = []
  private var ledgers: [[UInt8]] = []
  /// The lengths of the blocks of each version of the current keyspace.
  private var lengths: [VersionNumber: [UInt32]] = [:]

  package init(index: [UInt8], at offset: Int) {
    self.index = ExportFormat.part(index)
    (indexOffset, end, checksum) = (offset, offset + self.index.count, CRC32C(self.index))
  }

  /// Where the first block begins.
  package var start: Int { indexOffset + index.count }

  /// Takes the blocks of a keyspace's versions, the oldest version first.
  package mutating func add(block: [UInt8], of version: VersionNumber) {
    lengths[version, default: []].append(UInt32(block.count))
    checksum = checksum.extended(over: block)
    end += block.count
  }

  /// Ends the blocks of the keyspace at this position in the manifest.
  package mutating func add(_ history: TaggedHistory, ofKeyspace position: Int) {
    let encoded: [UInt8] = history.encode()
    for number in [position, encoded.count] { list.append(littleEndian: UInt32(number)) }
    list += encoded
    for version in history.older {
      let blocks: [UInt32] = lengths[version.number] ?? []
      for number in [UInt32(blocks.count)] + blocks { list.append(littleEndian: number) }
    }
    if !history.ledger.isEmpty {
      var entry = [UInt8](littleEndian: UInt32(position))
      entry.append(history.ledger.encode(), prefix: .u32)
      ledgers.append(entry)
    }
    keyspaces += 1
    lengths = [:]
  }

  /// The list, the seal and the footer.
  package var tail: [UInt8] {
    var content: [UInt8] = [UInt8](littleEndian: keyspaces) + list
    if !ledgers.isEmpty { content += [UInt8](littleEndian: UInt32(ledgers.count)) + ledgers.joined() }
    var bytes: [UInt8] = ExportFormat.part(content)
    bytes += [UInt8](repeating: 0, count: ExportFormat.pageBytes - ExportFormat.checksumBytes)
    bytes.append(littleEndian: checksum.extended(over: bytes).rawValue)
    let offsets: [UInt8] = [indexOffset, start, end].flatMap { [UInt8](littleEndian: UInt64($0)) }
    return bytes + ExportFormat.part(ExportFormat.magic + offsets)
  }
}

extension ExportReader {
  /// The versions of each keyspace that was versioned, unless release 0.3.0 took part in the export.
  package var histories: [KeyspaceName: TaggedHistory] { versionSection?.histories ?? [:] }

  /// Reads the changes of the version at this offset in `TaggedHistory.older`, one block at a time.
  func visitChanges(ofVersion offset: Int, in name: KeyspaceName, _ visit: ([VersionChange]) throws -> Void)
    throws
  {
    for range in versionSection?.blocks[name]?[offset] ?? [] { try visit(changes(in: range)) }
  }

  func changes(in range: Range<Int>) throws -> [VersionChange] {
    let block = Block(range: range, firstKey: [])
    guard let changes = VersionChange.list(decoding: try plain(of: block)) else { throw malformed(block) }
    return changes
  }

  /// Reads the whole file, and checks every checksum and the root of every version.
  package func verify(meter: ScanMeter = ScanMeter()) throws {
    let hasOlder: (SnapshotManifest.Keyspace) -> Bool = { histories[$0.name]?.older.isEmpty == false }
    let ordinary: [SnapshotManifest.Keyspace] = manifest.storedKeyspaces.filter { !hasOlder($0) }
    meter.expect(UInt64(clamping: ordinary.reduce(0) { $0 &+ $1.bytes }))
    for keyspace in ordinary { try read(keyspace, meter: meter) { _, _, _ in } }
    for keyspace in manifest.keyspaces.filter(hasOlder) { try verifyVersions(of: keyspace.name, meter) }
    try verifySeal()
  }

  private func verifyVersions(of name: KeyspaceName, _ meter: ScanMeter) throws {
    var content = ChangedContent(
      try ExportSource(self, keyspace: name, excluding: .none, meter: meter, hashesAll: true))
    var hasher = SHA256()
    for (offset, version) in (histories[name]?.older ?? []).enumerated().reversed() {
      var changes: [DigestChange] = []
      try visitChanges(ofVersion: offset, in: name) { changes += $0.map { $0.digested(using: &hasher) } }
      content = try content.applying(changes)
      guard content.position == version.position else {
        throw ExportDamage(
          path: path, offset: versionSection?.blocks[name]?[offset].first?.lowerBound ?? 0,
          detail: "the entries of \(version.number) of keyspace \(name) do not match its root")
      }
    }
  }
}
