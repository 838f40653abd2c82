import StreamDiffCore

/// Checks blob files. RocksDB does not look at them when it opens a database, and names no file when a checksum fails.
///
///     header  magic u32 | version u32 | column family u32 | flags u8 | compression u8 | expiry, 16 bytes
///     record  key length u64 | value length u64 | expiry u64 | their CRC u32 | CRC of the rest u32 | key | value
///     footer  magic u32 | records u64 | expiry, 16 bytes | their CRC u32
///
/// Integers are little-endian, and each CRC is a masked CRC32C.
extension RocksDBFileFormat {
  private static let blobMagic: UInt32 = 2_395_959
  private static let blobHeaderBytes = 30
  /// The size of the fixed part of a record, and of the footer.
  private static let blobFrameBytes = 32

  /// - Throws: `.damaged` if a file of the database is missing or has another size.
  func require(_ name: String, bytes: UInt64) throws(StorageError) {
    let path = directory + "/" + name
    let size: UInt64
    do throws(StorageError) {
      size = try fileSystem.open(path, .read).size()
    } catch  where error.code == .notFound {
      throw StorageError(.damaged, path: path, "this file is missing: put it back")
    }
    guard size == bytes else {
      throw StorageError(
        .damaged, path: path, "this file has \(size) bytes and should have \(bytes): put it back")
    }
  }

  /// Reads each file completely, and reports its first damage.
  func inspect(blobs: [BlobFile]) {
    for blob in blobs {
      do throws(StorageError) {
        try require(blob.name, bytes: blob.bytes)
        try Self.inspect(blob: try fileSystem.open(directory + "/" + blob.name, .read), size: blob.bytes)
      } catch { findings.add(error) }
    }
  }

  private static func inspect(blob file: any File, size: UInt64) throws(StorageError) {
    var start: UInt64 = 0
    var offset: UInt64 = 0
    func damage(_ detail: String) -> StorageError {
      StorageError(.damaged, path: file.path, offset: start, detail)
    }
    func read(_ count: Int) throws(StorageError) -> [UInt8] {
      guard count <= size - offset else { throw damage("the file ends within a record") }
      var bytes = [UInt8](repeating: 0, count: count)
      _ = try bytes.withMutableBytes { (buffer) throws(StorageError) in
        try file.read(into: buffer, at: offset)
      }
      offset += UInt64(count)
      return bytes
    }
    let header = try read(blobHeaderBytes)
    guard blobHeaders.contains(header) else { throw damage("the header is invalid") }
    while size - offset > blobFrameBytes {
      start = offset
      let frame = try read(blobFrameBytes)
      var fields = LittleEndianReader(frame)
      guard let key = fields.u64(), let value = fields.u64(), fields.u64() == 0, max(key, value) < size,
        fields.u32() == CRC32C(Array(frame[..<24])).masked,
        fields.u32() == CRC32C(try read(Int(key + value))).masked
      else { throw damage("a value fails its checksum") }
    }
    start = offset
    let footer = try read(blobFrameBytes)
    guard footer[28...].elementsEqual([UInt8](littleEndian: CRC32C(Array(footer[..<28])).masked)) else {
      throw damage("the footer fails its checksum")
    }
  }

  /// The header has no checksum, but only two valid forms: without compression, and with LZ4.
  private static let blobHeaders = [0, 4].map { (compression: UInt8) -> [UInt8] in
    let fields: [UInt8] = [1, 0, 0, 0, 0, 0, 0, 0, 0, compression]
    return [UInt8](littleEndian: blobMagic) + fields + [UInt8](repeating: 0, count: 16)
  }
}
