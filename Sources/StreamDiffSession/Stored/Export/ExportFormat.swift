package import StreamDiffCore

/// The layout of an export file. Each part starts at a multiple of 4096 bytes, and a checksum covers every byte. Integers
/// are little-endian.
///
///     header   magic | version u32 = 1 or 2 | zeros | CRC32C u32
///     block*   frame length u32 | plain length u32 | zstd frame | zeros | CRC32C u32
///     index    `SnapshotManifest.encode` | in version 2: `SnapshotManifest.encodeDeadlines`
///              | for each keyspace: number of blocks u32 | for each block: its length u32 | key length u16 | its first key
///              | [`ExportOrigin.encode` | `SnapshotManifest.encodePushMarks` | versions | restored | gaps] | zeros | CRC32C u32
///     versions number of versioned keyspaces u32 | for each: its position in the manifest u32 | its version u64
///     restored number of keyspaces that were versioned before a restore, or whose newest version is missing, u32
///              | for each: its position u32 | `LastVersion`:
///              number u64 | time u64
///     gaps     length u32 | `BackupGaps.encoded` | the kind of the manifest u8. The manifest itself says `partialExport`, so
///              that releases up to 0.5.0, which skip this part, warn
///     [`ExportVersions`]
///     footer   magic | offset of the index u64 | with `ExportVersions`: the offsets of its blocks and its list u64 each
///              | zeros | CRC32C u32
///
/// A frame holds consecutive entries of one keyspace: key length u16 | value length u32 | key | value. Blocks follow each
/// other in the order of the index. Release 0.2.0 writes no origin, marks or versions, and skips them like the zeros.
/// Release 0.3.0 does that with `restored`.
///
/// Version 2 is written only if a key has a deadline, so that releases without deadlines refuse the file. In its blocks
/// and their lists, each keyspace with deadlines is followed by `NAME@deadlines`.
package enum ExportFormat {
  package enum Version: UInt32, Sendable {
    case plain = 1
    case deadlines = 2
  }

  package static let magic: [UInt8] = [0x89] + "SDSNAP\n".utf8
  static let pageBytes = 4096
  static let checksumBytes = 4
  static let blockHeadBytes = 8
  static let entryHeadBytes = 6
  /// A block ends with the entry that reaches this plain size.
  static let blockBytes = 256 << 10
  static let maximumBlockBytes = blockBytes + entryHeadBytes + Limits.keyBytes + Limits.valueBytes

  package static func header(_ version: Version) -> [UInt8] {
    part(magic + [UInt8](littleEndian: version.rawValue))
  }

  package static func block(_ plain: [UInt8]) throws -> [UInt8] {
    let frame = try BlockCodec.compress(plain)
    var bytes: [UInt8] = []
    bytes.reserveCapacity(frame.count + 2 * pageBytes)
    bytes.append(littleEndian: UInt32(frame.count))
    bytes.append(littleEndian: UInt32(plain.count))
    bytes += frame
    return part(bytes)
  }

  /// The index and the footer.
  package static func tail(index: [UInt8], at offset: Int) -> [UInt8] {
    part(index) + part(magic + [UInt8](littleEndian: UInt64(offset)))
  }

  static func part(_ content: consuming [UInt8]) -> [UInt8] {
    var bytes = consume content
    bytes += [UInt8](repeating: 0, count: -(bytes.count + checksumBytes) & (pageBytes - 1))
    return ChecksumPlace.last.adding(to: bytes)
  }
}

/// Collects the entries of one block in a single buffer.
package struct ExportBlock: Sendable {
  package private(set) var plain: [UInt8] = []
  package private(set) var firstKey: [UInt8] = []

  package init() { plain.reserveCapacity(ExportFormat.blockBytes + ExportFormat.blockBytes / 4) }

  package var isFull: Bool { plain.count >= ExportFormat.blockBytes }

  package mutating func append(key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer) {
    if plain.isEmpty { firstKey = Array(key) }
    plain.append(littleEndian: UInt16(key.count))
    plain.append(littleEndian: UInt32(value.count))
    plain.append(contentsOf: key)
    plain.append(contentsOf: value)
  }
}

/// Builds the index of an export while its blocks are written.
package struct ExportIndex: Sendable {
  private var keyspaces: [KeyspaceName: (blocks: UInt32, list: [UInt8])] = [:]
  /// Where the last block ends.
  package private(set) var end = ExportFormat.pageBytes
  private let format: ExportFormat.Version

  package init(_ format: ExportFormat.Version) { self.format = format }

  package mutating func add(blockOf bytes: Int, firstKey: [UInt8], in keyspace: KeyspaceName) {
    var entry = keyspaces.removeValue(forKey: keyspace) ?? (blocks: 0, list: [])
    entry.blocks += 1
    entry.list.append(littleEndian: UInt32(bytes))
    entry.list.append(littleEndian: UInt16(firstKey.count))
    entry.list += firstKey
    keyspaces[keyspace] = entry
    end += bytes
  }

  /// - Parameters:
  ///   - versions: the version that was exported of each versioned keyspace.
  ///   - restored: the keyspaces that have not been versioned again since a restore.
  package func encode(
    with manifest: SnapshotManifest, origin: ExportOrigin?, versions: [KeyspaceName: VersionNumber] = [:],
    restored: [KeyspaceName: LastVersion] = [:], gaps: BackupGaps = BackupGaps()
  ) -> [UInt8] {
    var marked = manifest
    if !gaps.isEmpty { marked.kind = .partialExport }
    var bytes = marked.encode()
    if format == .deadlines { bytes += manifest.encodeDeadlines() }
    for keyspace in manifest.storedKeyspaces {
      bytes.append(littleEndian: keyspaces[keyspace.name]?.blocks ?? 0)
      bytes += keyspaces[keyspace.name]?.list ?? []
    }
    guard let origin else { return bytes }
    bytes += origin.encode()
    let hasNumbers = !versions.isEmpty || !restored.isEmpty || !gaps.isEmpty
    if manifest.hasUnfinishedPush || hasNumbers { bytes += manifest.encodePushMarks() }
    guard hasNumbers else { return bytes }
    bytes.append(littleEndian: UInt32(manifest.keyspaces.count { versions[$0.name] != nil }))
    for (position, keyspace) in manifest.keyspaces.enumerated() {
      guard let version = versions[keyspace.name] else { continue }
      bytes.append(littleEndian: UInt32(position))
      bytes.append(littleEndian: version.rawValue)
    }
    guard !restored.isEmpty || !gaps.isEmpty else { return bytes }
    bytes.append(littleEndian: UInt32(manifest.keyspaces.count { restored[$0.name] != nil }))
    for (position, keyspace) in manifest.keyspaces.enumerated() {
      guard let last = restored[keyspace.name] else { continue }
      bytes.append(littleEndian: UInt32(position))
      for number in [last.number, last.time] { bytes.append(littleEndian: number) }
    }
    guard !gaps.isEmpty else { return bytes }
    let text = Array(gaps.encoded().utf8)
    return bytes + [UInt8](littleEndian: UInt32(text.count)) + text + [manifest.kind.rawValue]
  }
}

/// An export file that is damaged or truncated, or a file that is not an export.
package struct ExportDamage: Error, CustomStringConvertible {
  let path: String
  let offset: Int
  let detail: String

  package var description: String { "\(path) is not a valid export: at offset \(offset), \(detail)" }
}
