import CRocksDBShims
import StreamDiffCore

/// Checks the parts of RocksDB's files that RocksDB does not check itself: `CURRENT`, the end of a `MANIFEST`, which it
/// ignores if a checksum fails, and the footers of table files, which have no checksum.
struct RocksDBFileFormat {
  let directory: String
  let fileSystem: any FileSystem
  let findings: Findings

  /// Whether the directory holds no database, at most the files of a start that ended too early: RocksDB creates
  /// `CURRENT` right after the first MANIFEST, and logs and tables later. The replica's log then has everything.
  func hasNoDatabase() throws(StorageError) -> Bool {
    let names = try fileSystem.names(in: directory)
    return !names.contains { $0 == "CURRENT" || [".sst", ".blob", ".log"].contains(where: $0.hasSuffix) }
  }

  /// The current MANIFEST. Without it, RocksDB's other files cannot be used.
  /// - Throws: `.damaged`, naming the file that is missing or wrong.
  func manifest() throws(StorageError) -> (path: String, bytes: [UInt8]) {
    let current = directory + "/CURRENT"
    guard let bytes = try read(current) else {
      throw StorageError(
        .damaged, path: current,
        "this file is missing, and nothing else names the current MANIFEST: put it back")
    }
    let name = String(decoding: bytes.dropLast(), as: UTF8.self)
    guard bytes.last == UInt8(ascii: "\n"), Self.isManifest(name) else {
      throw StorageError(.damaged, path: current, offset: 0, "names no MANIFEST: \(name.debugDescription)")
    }
    guard let manifest = try read(directory + "/" + name) else {
      throw StorageError(
        .damaged, path: directory + "/" + name, "this file is missing, and CURRENT names it: put it back")
    }
    return (directory + "/" + name, manifest)
  }

  /// - Returns: whether the database can be opened with what `CURRENT` names.
  func inspect() throws(StorageError) -> Bool {
    do throws(StorageError) {
      let (path, bytes) = try manifest()
      inspect(manifest: bytes, at: path)
      return true
    } catch  where error.code == .damaged {
      findings.add(error)
      return false
    }
  }

  /// Checks the footers of table files.
  /// - Parameter live: names of the table files that belong to the state.
  /// - Parameter opensEach: also opens each file. RocksDB blames the MANIFEST for some errors in a table's properties.
  func inspect(tables live: Set<String>, opensEach: Bool = false) throws(StorageError) {
    for name in try fileSystem.list(directory).sorted() where name.hasSuffix(".sst") {
      let path = directory + "/" + name
      guard live.contains(name) else {
        findings.add(Finding(.note, path: path, "not a part of the state; the next start removes it"))
        continue
      }
      do throws(StorageError) {
        try inspect(table: path)
        if opensEach, streamdiff_rocksdb_table_is_corrupt(path) != 0 {
          throw StorageError(.damaged, path: path, "the table's metadata is corrupt")
        }
      } catch { findings.add(error) }
    }
  }

  private static func isManifest(_ name: String) -> Bool {
    let prefix = "MANIFEST-"
    return name.hasPrefix(prefix) && name.utf8.count > prefix.utf8.count
      && name.dropFirst(prefix.utf8.count).utf8.allSatisfy { (48...57).contains($0) }
  }

  private func read(_ path: String) throws(StorageError) -> [UInt8]? {
    // `Database` bounds a MANIFEST at 64 MiB, but a stored one may have grown past 1 GiB.
    try fileSystem.readFile(path, limit: 1280 << 20)
  }

  private func damage(_ path: String, _ offset: Int?, _ detail: String) {
    findings.add(StorageError(.damaged, path: path, offset: offset.map { UInt64($0) }, detail))
  }
}

// MARK: MANIFEST

extension RocksDBFileFormat {
  private func inspect(manifest bytes: [UInt8], at path: String) {
    var offset = 0
    while offset < bytes.count {
      let left = RocksDBLogFragment.blockBytes - offset % RocksDBLogFragment.blockBytes
      guard left >= RocksDBLogFragment.headerBytes else {
        let end = min(offset + left, bytes.count)
        if bytes[offset..<end].contains(where: { $0 != 0 }) {
          damage(path, offset, "the end of a block is not zero")
        }
        offset = end
        continue
      }
      let torn = Finding(
        .note, path: path, offset: UInt64(offset),
        "an incomplete record, which the process was writing when it ended; it is ignored")
      guard let fragment = RocksDBLogFragment(in: bytes, at: offset, mayBeRecycled: false) else {
        return findings.add(torn)
      }
      let end = fragment.payload.upperBound
      guard end <= bytes.count else {
        // Other records may follow one whose length is wrong, so every length that fits is tried.
        let ends = fragment.payload.lowerBound...min(bytes.count, offset + left)
        let hasWrongLength = ends.contains { fragment.isValid(in: bytes, endingAt: $0) }
        return hasWrongLength ? damage(path, offset, "the length of a record is wrong") : findings.add(torn)
      }
      guard end - offset <= left, fragment.isValid(in: bytes) else {
        return damage(path, offset, "a record fails its checksum; what follows was not read")
      }
      offset = end
    }
  }
}

// MARK: Table files

extension RocksDBFileFormat {
  private static let footerBytes = 53
  private static let trailerBytes = 5
  private static let magic: UInt64 = 0x88e2_41b7_85f4_cff7

  /// Checks a table's footer: `checksum type u8 | handle of the meta index | handle of the index | zeros to byte 41 |
  /// format u32 | magic u64`. A handle is offset and length as varints, and the meta index is the last block.
  private func inspect(table path: String) throws(StorageError) {
    let file = try fileSystem.open(path, .read)
    let size = try file.size()
    guard size > UInt64(Self.footerBytes) else {
      throw StorageError(.damaged, path: path, offset: 0, "a file of \(size) bytes is too short for a table")
    }
    let start = size - UInt64(Self.footerBytes)
    var bytes = [UInt8](repeating: 0, count: Self.footerBytes)
    let count = try bytes.withMutableBytes { (buffer) throws(StorageError) in
      try file.read(into: buffer, at: start)
    }
    var handles = LittleEndianReader(bytes[1..<41])
    let (metaOffset, metaBytes) = (handles.varint64() ?? 0, handles.varint64() ?? 0)
    let (indexOffset, indexBytes) = (handles.varint64() ?? 0, handles.varint64() ?? 0)
    let (end, _) = metaOffset.addingReportingOverflow(metaBytes &+ UInt64(Self.trailerBytes))
    let magic: UInt64 = bytes[45..<53].reversed().reduce(0) { $0 << 8 | UInt64($1) }
    guard count == bytes.count, end == start, indexOffset &+ indexBytes <= metaOffset, magic == Self.magic,
      bytes[41] == 5, bytes[42..<45] == [0, 0, 0], [1, 4].contains(bytes[0]),
      bytes[(41 - handles.remaining)..<41].allSatisfy({ $0 == 0 })
    else {
      throw StorageError(.damaged, path: path, offset: start, "the file's footer is not what was written")
    }
  }
}
