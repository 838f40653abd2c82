import StreamDiffCore

/// Pieces and list pages that no record lists. A push sends a file's content before its record: while it runs, or when
/// it is broken off or refused, it leaves such pieces in the keyspace, and the next push that succeeds removes them.
/// They count in the root digest that a pull compares, and are written nowhere.
struct OrphanedPieces {
  /// Bounds the memory that a hostile sender can take. A broken push of as many small files leaves no more.
  private static let limit = 1 << 22

  private(set) var records: [DigestRecord] = []

  /// - Throws: `.tooLarge` beyond `limit`.
  mutating func add(
    _ values: DirectoryRun.Values, of path: [UInt8], in bytes: UnsafeRawBufferPointer,
    using hash: inout SHA256
  ) throws(FileError) {
    for value in values {
      let (key, content) = (value.tail.key(of: path), value.bytes(in: bytes))
      let digest = EntryDigest.of(key: key.span.bytes, value: content.bytes, using: &hash)
      try add(DigestRecord(key: key, digest: digest, valueBytes: content.count), of: path)
    }
  }

  mutating func add(_ record: DigestRecord, of path: [UInt8]) throws(FileError) {
    guard records.count < Self.limit else {
      throw FileError(
        .tooLarge, path: printable(path),
        "over \(Self.limit) pieces there belong to no file that can be written; the next push that succeeds removes "
          + "those that belong to none")
    }
    records.append(record)
  }
}
