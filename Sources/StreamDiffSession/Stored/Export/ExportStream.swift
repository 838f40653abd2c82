import StreamDiffCore

/// Checks an export while it passes through. It holds back the last parts and the footer until everything has been checked, so
/// the output of a failed export never passes verification.
///
/// A stream cannot start again. It therefore fails if it is the first to meet damage on the server, and the next export
/// saves the rest.
package struct ExportStream: Sendable {
  /// The index lists one key for each block, so this is enough for some terabytes of typical data.
  private static let maximumTailBytes = 1 << 30
  /// Follows the head of each block (RFC 8878 §3.1.1). The index has the high bytes of a log index there.
  private static let zstdMagic: UInt32 = 0xFD2F_B528

  /// The index of an export with versions, which is not part of the tail.
  private struct Index {
    let offset: Int
    let bytes: [UInt8]
  }

  /// An export without its blocks.
  private struct Ends: ExportBytes {
    let header: [UInt8]
    let index: Index?
    let tail: [UInt8]
    let tailOffset: Int
    let path: String

    var count: Int { tailOffset + tail.count }

    func lend<Value>(_ range: Range<Int>, to body: (UnsafeRawBufferPointer) throws -> Value) throws -> Value {
      if range.upperBound <= header.count { return try header.lend(range, to: body) }
      if let index, range == index.offset..<index.offset + index.bytes.count {
        return try index.bytes.lend(index.bytes.indices, to: body)
      }
      guard range.lowerBound >= tailOffset else {
        throw ExportDamage(path: path, offset: count, detail: "the footer is missing: it may be truncated")
      }
      return try tail.lend(range.lowerBound - tailOffset..<range.upperBound - tailOffset, to: body)
    }
  }

  private let path: String
  private var header: [UInt8] = []
  private var index: Index?
  /// Covers the released bytes from `index` on.
  private var checksum = CRC32C.empty
  private var pending: [UInt8] = []
  /// The number of bytes that `receive` has returned.
  package private(set) var released = 0

  /// - Parameter path: for messages.
  package init(path: String) { self.path = path }

  /// - Parameter versionsOffset: see `ExportResponse.versionsOffset`.
  /// - Returns: the parts that are now complete and have the right checksum.
  package mutating func receive(_ bytes: [UInt8], versionsOffset: Int = 0) throws -> [UInt8] {
    pending += bytes
    var end = 0
    while let length = try lengthOfPart(at: end, versionsOffset), length <= pending.count - end {
      let part = Array(pending[end..<end + length])
      try ExportReader.checkPart(part, at: released + end, path)
      if header.isEmpty {
        header = part
      } else if released + end + length == versionsOffset {
        index = Index(offset: released + end, bytes: part)
      }
      if index != nil { checksum = checksum.extended(over: part) }
      end += length
    }
    let complete = Array(pending[..<end])
    pending.removeFirst(end)
    released += end
    guard pending.count <= Self.maximumTailBytes else {
      throw FileError(.tooLarge, path: path, "the export's index is over 1 GiB: export to a file")
    }
    return complete
  }

  /// - Returns: `nil` at the tail, and until the head of the next block has arrived.
  private func lengthOfPart(at offset: Int, _ versionsOffset: Int) throws -> Int? {
    let page = ExportFormat.pageBytes
    guard !header.isEmpty else { return page }
    let frame = pending.withUnsafeBytes { bytes -> UInt32? in
      let magic = UInt32(littleEndian: bytes.bytes, at: offset + ExportFormat.blockHeadBytes)
      return magic == Self.zstdMagic ? UInt32(littleEndian: bytes.bytes, at: offset) : nil
    }
    guard let frame else {
      let rest: Int = versionsOffset - (released + offset)
      return rest >= page && pending.count - offset >= page ? rest : nil
    }
    guard frame <= 2 * ExportFormat.maximumBlockBytes else {
      throw ExportDamage(path: path, offset: released + offset, detail: "a block is malformed")
    }
    return (ExportFormat.blockHeadBytes + Int(frame) + ExportFormat.checksumBytes + page - 1) / page * page
  }

  /// Checks the index against what has passed.
  /// - Returns: the rest of the export, and a reader that can describe it but has no blocks.
  package func finish() throws -> (rest: [UInt8], reader: ExportReader) {
    let ends = Ends(header: header, index: index, tail: pending, tailOffset: released, path: path)
    guard !header.isEmpty else { throw ExportDamage(path: path, offset: 0, detail: "the header is missing") }
    let reader = try ExportReader(ends, path: path)
    let indexed =
      reader.versionSection?.offsets.list ?? reader.blocks.values.joined().map(\.range.upperBound).max()
      ?? header.count
    guard indexed == released else {
      throw ExportDamage(path: path, offset: released, detail: "a block is malformed")
    }
    try reader.checkSeal(from: released, after: checksum)
    return (pending, reader)
  }
}
