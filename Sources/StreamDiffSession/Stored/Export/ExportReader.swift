import CLinux
import Glibc
package import StreamDiffCore

/// Reads an export file (`ExportFormat`). Each part is checked against its checksum before it is parsed. Calls block.
package struct ExportReader: Sendable {
  struct Block: Sendable {
    let range: Range<Int>
    let firstKey: [UInt8]
  }

  /// A decompressed block, whose keys are known to ascend.
  struct Entries: Sendable {
    let plain: [UInt8]
    var ranges: [(key: Range<Int>, value: Range<Int>)] = []

    /// The `EntryDigest` of each entry.
    func digests() -> [Digest] {
      var batch = EntryDigestBatch()
      return plain.withUnsafeBytes { plain in
        for range in ranges {
          let key = UnsafeRawBufferPointer(rebasing: plain[range.key])
          batch.add(key: key.bytes, value: UnsafeRawBufferPointer(rebasing: plain[range.value]))
        }
        return batch.finish()
      }
    }
  }

  package typealias Visitor = (_ key: Span<UInt8>, _ value: Span<UInt8>, _ digest: Digest) throws -> Void

  package private(set) var manifest: SnapshotManifest
  /// The version that the export holds of each keyspace that was versioned.
  package private(set) var versions: [KeyspaceName: VersionNumber] = [:]
  package private(set) var lastVersions: [KeyspaceName: LastVersion] = [:]
  package private(set) var gaps: BackupGaps = BackupGaps()
  private var origin: ExportOrigin?
  private(set) var versionSection: ExportVersions?
  package let path: String
  private(set) var blocks: [KeyspaceName: [Block]] = [:]
  private let bytes: any ExportBytes

  package var fileBytes: Int { bytes.count }
  package var content: ExportContent { ExportContent(manifest, origin: origin) }

  /// Whether a file looks like an export, even a damaged one.
  package static func recognizes(_ path: String) -> Bool {
    guard let status = PathText.status(path), status.isFile else { return false }
    // An empty file is valid NDJSON, so only its name shows that a backup was lost.
    guard status.st_size > 0 else { return path.hasSuffix(".sdx") }
    guard let file = try? MappedFile(path) else { return false }
    guard file.count >= ExportFormat.magic.count else {
      return (try? file.lend(0..<file.count) { Array($0) }) == Array(ExportFormat.magic.prefix(file.count))
    }
    return [0, max(0, file.count - ExportFormat.pageBytes)].contains { offset in
      (try? file.lend(offset..<offset + ExportFormat.magic.count) { Array($0) }) == ExportFormat.magic
    }
  }

  /// Refuses to let an export overwrite a file with other content.
  package static func checkReplaceable(_ path: String) throws(FileError) {
    guard let status = PathText.status(path), status.isFile, status.st_size > 0,
      !recognizes(path)
    else { return }
    throw FileError(.refused, path: path, "exists and is not an export: remove it or choose another name")
  }

  package init(path: String) throws { try self.init(MappedFile(path), path: path) }

  /// Standard input is first copied to a temporary file, because the index comes last. Its header is checked on arrival.
  package init(argument: String) throws {
    guard argument == StandardStream.name else {
      if let status = PathText.status(argument), !status.isFile {
        throw FileError(.io, path: argument, "is not a regular file: name an export, or - for standard input")
      }
      try self.init(path: argument)
      return
    }
    let name = "standard input"
    var input = try SpooledInput()
    var header: [UInt8] = []
    while header.count < ExportFormat.pageBytes, !input.hasEnded,
      zip(header, ExportFormat.magic).allSatisfy({ $0 == $1 })
    {
      try input.copy(upTo: UInt64(ExportFormat.pageBytes))
      header = try input.spill.bytes(in: 0..<Int(input.count))
    }
    _ = try Self.format(of: header, name)
    while !input.hasEnded { try input.copy(upTo: .max) }
    try self.init(MappedFile(input.spill.file, path: name), path: name)
  }

  package init(_ bytes: any ExportBytes, path: String) throws {
    let (format, index, section) = try Self.findIndex(in: bytes, path)
    let malformed = ExportDamage(path: path, offset: index.lowerBound, detail: "the index is malformed")
    var reader = try Self.part(index, of: bytes, path) { LittleEndianReader(Array($0)) }
    guard var manifest = SnapshotManifest(reading: &reader),
      format == .plain || manifest.readDeadlines(from: &reader)
    else { throw malformed }
    self.manifest = manifest
    self.bytes = bytes
    self.path = path
    var offset = ExportFormat.pageBytes
    for keyspace in manifest.storedKeyspaces {
      guard let count = reader.u32() else { throw malformed }
      for _ in 0..<count {
        guard let length = reader.u32().map({ Int($0) }), length > 0,
          length.isMultiple(of: ExportFormat.pageBytes),
          length <= index.lowerBound - offset, let keyBytes = reader.u16(),
          let key = reader.take(Int(keyBytes))
        else { throw malformed }
        blocks[keyspace.name, default: []].append(
          Block(range: offset..<offset + length, firstKey: Array(key)))
        offset += length
      }
    }
    guard offset == index.lowerBound else { throw malformed }
    if let section {
      let list = try Self.part(section.list..<section.seal, of: bytes, path) { Array($0) }
      versionSection = ExportVersions(list: list, at: section, of: manifest)
      guard versionSection != nil else {
        throw ExportDamage(path: path, offset: section.list, detail: "the list of versions is malformed")
      }
    }
    // The entries can be restored without an origin, so a later version of it is ignored.
    guard reader.u8() == ExportOrigin.version else { return }
    origin = ExportOrigin(reading: &reader)
    guard origin != nil else { throw malformed }
    // Without marks, the padding reads as a count of zero, or is too short for one.
    guard reader.remaining < 4 || self.manifest.readPushMarks(from: &reader) else { throw malformed }
    for _ in 0..<(reader.u32() ?? 0) {
      guard let position = reader.u32(), position < manifest.keyspaces.count, let version = reader.u64()
      else { throw malformed }
      versions[manifest.keyspaces[Int(position)].name] = VersionNumber(version)
    }
    lastVersions = versions.mapValues { LastVersion(number: $0.rawValue, time: manifest.created) }
    for _ in 0..<(reader.u32() ?? 0) {
      guard let position = reader.u32(), position < manifest.keyspaces.count, let number = reader.u64(),
        let time = reader.u64()
      else { throw malformed }
      lastVersions[manifest.keyspaces[Int(position)].name] = LastVersion(number: number, time: time)
    }
    guard let length = reader.u32(), length > 0 else { return }
    guard let text = reader.take(Int(length)),
      let kind = reader.u8().flatMap({ SnapshotManifest.Kind(rawValue: $0) })
    else { throw malformed }
    (gaps, self.manifest.kind) = (BackupGaps(decoding: String(decoding: text, as: UTF8.self)), kind)
  }

  /// Checks the header.
  private static func format(of bytes: any ExportBytes, _ path: String) throws -> ExportFormat.Version {
    let page = ExportFormat.pageBytes
    let magic = ExportFormat.magic
    guard bytes.count >= page, try bytes.lend(0..<page, to: { $0.starts(with: magic) }) else {
      throw ExportDamage(path: path, offset: 0, detail: "the header is missing")
    }
    let version = try part(0..<page, of: bytes, path) { UInt32(littleEndian: $0.bytes, at: magic.count) } ?? 0
    guard let format = ExportFormat.Version(rawValue: version) else {
      throw FileError(
        .refused, path: path, "export format \(version) is unknown: use the release that wrote it")
    }
    return format
  }

  /// Checks the header and the footer.
  private static func findIndex(in bytes: any ExportBytes, _ path: String) throws -> (
    ExportFormat.Version, Range<Int>, ExportVersions.Offsets?
  ) {
    let page = ExportFormat.pageBytes
    let magic = ExportFormat.magic
    let format = try Self.format(of: bytes, path)
    let footer = bytes.count - page..<bytes.count
    guard bytes.count >= 3 * page, try bytes.lend(footer, to: { $0.starts(with: magic) }),
      let start = try part(footer, of: bytes, path, { Int(littleEndian: $0.bytes, at: magic.count) }),
      start >= page, start <= footer.lowerBound - page
    else {
      throw ExportDamage(
        path: path, offset: bytes.count, detail: "the footer is missing: the file may be truncated")
    }
    let (blocks, list) = try part(footer, of: bytes, path) {
      (
        Int(littleEndian: $0.bytes, at: magic.count + 8) ?? 0,
        Int(littleEndian: $0.bytes, at: magic.count + 16) ?? 0
      )
    }
    guard blocks != 0 else { return (format, start..<footer.lowerBound, nil) }
    let seal = footer.lowerBound - page
    guard start + page <= blocks, blocks <= list, list <= seal - page else {
      throw ExportDamage(path: path, offset: footer.lowerBound, detail: "the footer is malformed")
    }
    return (format, start..<blocks, .init(index: start, blocks: blocks, list: list, seal: seal))
  }

  private static func part<Value>(
    _ range: Range<Int>, of bytes: any ExportBytes, _ path: String,
    _ body: (UnsafeRawBufferPointer) throws -> Value
  ) throws -> Value {
    try bytes.lend(range) { part in
      let content = UnsafeRawBufferPointer(rebasing: part.dropLast(ExportFormat.checksumBytes))
      guard UInt32(littleEndian: part.bytes, at: content.count) == CRC32C(content.bytes).rawValue else {
        throw ExportDamage(
          path: path, offset: range.lowerBound, detail: "the checksum of \(range.count) bytes is wrong")
      }
      return try body(content)
    }
  }

  /// Checks one part that is not in a file.
  static func checkPart(_ bytes: [UInt8], at offset: Int, _ path: String) throws {
    do { try part(bytes.indices, of: bytes, path) { _ in } } catch let damage as ExportDamage {
      throw ExportDamage(path: path, offset: offset, detail: damage.detail)
    }
  }

  func verifyChecksum(of block: Block) throws { try Self.part(block.range, of: bytes, path) { _ in } }

  package func verifyChecksums() throws {
    try blocks.values.joined().forEach(verifyChecksum)
    for range in versionSection?.blocks.values.joined().flatMap(\.self) ?? [] {
      try Self.part(range, of: bytes, path) { _ in }
    }
    try verifySeal()
  }

  /// Checks the checksum by which release 0.3.0 accepts a file with versions.
  func verifySeal() throws {
    guard let offsets = versionSection?.offsets else { return }
    var checksum = CRC32C.empty
    for start in stride(from: offsets.index, to: offsets.seal, by: ExportFormat.blockBytes) {
      checksum = try bytes.lend(start..<min(start + ExportFormat.blockBytes, offsets.seal)) {
        checksum.extended(over: $0.bytes)
      }
    }
    try checkSeal(from: offsets.seal, after: checksum)
  }

  /// - Parameter checksum: covers the bytes from the index up to `start`.
  func checkSeal(from start: Int, after checksum: CRC32C) throws {
    guard let seal = versionSection?.offsets.seal else { return }
    try bytes.lend(start..<seal + ExportFormat.pageBytes) { part in
      let content = UnsafeRawBufferPointer(rebasing: part.dropLast(ExportFormat.checksumBytes))
      guard
        UInt32(littleEndian: part.bytes, at: content.count) == checksum.extended(over: content.bytes).rawValue
      else { throw ExportDamage(path: path, offset: seal, detail: "the checksum of the versions is wrong") }
    }
  }

  /// Reads all entries of a keyspace in key order, and then checks their root against the manifest.
  /// - Parameter keyspace: one of `manifest.storedKeyspaces`.
  @discardableResult
  package func read(
    _ keyspace: SnapshotManifest.Keyspace, meter: ScanMeter = ScanMeter(), _ visit: Visitor
  ) throws -> MerkleTree {
    var builder = MerkleTreeBuilder()
    var lastKey: [UInt8] = []
    var deadlines = DeadlineCursor(of: keyspace.name, in: self)
    let holdsDeadlines = keyspace.name.isHidden
    for block in blocks[keyspace.name] ?? [] {
      guard KeyOrder.precedes(lastKey, block.firstKey) else { throw malformed(block) }
      let entries = try entries(of: block)
      let plain = entries.plain
      let span = plain.span
      for (range, digest) in zip(entries.ranges, entries.digests()) {
        let key = span.extracting(range.key)
        let value = span.extracting(range.value)
        if holdsDeadlines, KeyDeadline(bytes: value) == nil { throw malformed(block) }
        if !deadlines.isAtEnd { try deadlines.pass(plain[range.key]) }
        builder.append(key: key, digest: digest, valueBytes: value.count)
        try visit(key, value, digest)
      }
      lastKey = entries.ranges.last.map { Array(plain[$0.key]) } ?? lastKey
      meter.advance(UInt64(plain.count - entries.ranges.count * ExportFormat.entryHeadBytes))
    }
    let tree = builder.finish()
    guard KeyspacePosition(root: tree.root, entries: tree.count, bytes: tree.bytes) == keyspace.position
    else {
      throw ExportDamage(
        path: path, offset: blocks[keyspace.name]?.first?.range.lowerBound ?? 0,
        detail: "the entries of keyspace \(keyspace.name) do not match its root")
    }
    guard deadlines.isAtEnd else {
      throw ExportDamage(
        path: path, offset: blocks[keyspace.name.deadlines]?.first?.range.lowerBound ?? 0,
        detail: "keyspace \(keyspace.name) has a deadline for a key that it lacks")
    }
    return tree
  }

  func plain(of block: Block) throws -> [UInt8] {
    try Self.part(block.range, of: bytes, path) { part -> [UInt8] in
      let rest = part.dropFirst(ExportFormat.blockHeadBytes)
      guard let frameBytes = UInt32(littleEndian: part.bytes, at: 0), Int(frameBytes) <= rest.count,
        let plainBytes = UInt32(littleEndian: part.bytes, at: 4),
        1...ExportFormat.maximumBlockBytes ~= Int(plainBytes),
        let plain = try? BlockCodec.decompress(
          UnsafeRawBufferPointer(rebasing: rest.prefix(Int(frameBytes))), plainBytes: Int(plainBytes))
      else { throw malformed(block) }
      return plain
    }
  }

  func entries(of block: Block) throws -> Entries {
    let plain = try plain(of: block)
    var entries = Entries(plain: plain)
    try plain.withUnsafeBytes { (plain: UnsafeRawBufferPointer) throws in
      var previous: UnsafeRawBufferPointer?
      var offset = 0
      while offset < plain.count {
        guard let keyBytes = UInt16(littleEndian: plain.bytes, at: offset),
          1...Limits.keyBytes ~= Int(keyBytes),
          let valueBytes = UInt32(littleEndian: plain.bytes, at: offset + 2),
          Int(valueBytes) <= Limits.valueBytes
        else { throw malformed(block) }
        let keyStart = offset + ExportFormat.entryHeadBytes
        let valueStart = keyStart + Int(keyBytes)
        offset = valueStart + Int(valueBytes)
        guard offset <= plain.count else { throw malformed(block) }
        let key = UnsafeRawBufferPointer(rebasing: plain[keyStart..<valueStart])
        guard previous.map({ KeyOrder.precedes($0, key) }) ?? key.elementsEqual(block.firstKey) else {
          throw malformed(block)
        }
        previous = key
        entries.ranges.append((keyStart..<valueStart, valueStart..<offset))
      }
    }
    return entries
  }

  func malformed(_ block: Block) -> ExportDamage {
    ExportDamage(path: path, offset: block.range.lowerBound, detail: "a block is malformed")
  }
}
