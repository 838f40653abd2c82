public import StreamDiffCore

/// The value under a path's record key: whether the path is a file, a directory or a link, its mode and its content.
///
///     format u8 = 1 | kind u8 (1 file, 2 directory, 3 link) | flags u8 | mode u16 (07777) | [attributes] | then by kind
///     file:       depth u8 | size u64 | count u32 | count times (SHA-256, 32 bytes | length u32)
///     directory:  nothing
///     link:       target length u16 | target
///
/// Integers are little-endian. At depth 0 the list names the file's pieces in order; at depth 1 it names pages, each a
/// list of pieces (see PieceList). A link's mode is 0777. Flag 1 announces the `FileAttributes` of an archive; a
/// record with an unknown flag is refused.
public struct DirectoryRecord: Hashable, Sendable {
  /// A piece of the file, or a page of its list of pieces.
  public struct Item: Hashable, Sendable {
    /// SHA-256 of its bytes.
    public var digest: Digest
    /// In bytes.
    public var length: Int

    package init(digest: Digest, length: Int) {
      self.digest = digest
      self.length = length
    }

    package func append(to bytes: inout [UInt8]) {
      digest.append(to: &bytes)
      bytes.append(littleEndian: UInt32(length))
    }
  }

  public enum Content: Hashable, Sendable {
    case file(depth: UInt8, size: UInt64, items: [Item])
    case directory
    case link(target: [UInt8])
  }

  package static let itemBytes = Digest.byteCount + 4
  /// The most items that fit one value.
  package static let maximumItems = (Limits.valueBytes - 18) / itemBytes
  /// PATH_MAX: the system keeps no longer target.
  package static let maximumTargetBytes = 4096
  package static let linkMode: UInt16 = 0o777
  /// The mode bits setuid and setgid. Only an archive has owners, and so these bits of a file.
  package static let setIDBits: UInt16 = 0o6000

  public var mode: UInt16
  public var content: Content
  package var attributes: FileAttributes?

  public func encode() -> [UInt8] {
    var bytes: [UInt8] = []
    switch content {
    case .file(let depth, let size, let items):
      bytes.reserveCapacity(18 + items.count * Self.itemBytes)
      appendHead(1, to: &bytes)
      bytes.append(depth)
      bytes.append(littleEndian: size)
      bytes.append(littleEndian: UInt32(items.count))
      for item in items { item.append(to: &bytes) }
    case .directory:
      appendHead(2, to: &bytes)
    case .link(let target):
      appendHead(3, to: &bytes)
      bytes.append(target, prefix: .u16)
    }
    return bytes
  }

  private func appendHead(_ kind: UInt8, to bytes: inout [UInt8]) {
    bytes += [1, kind, attributes == nil ? 0 : 1]
    bytes.append(littleEndian: mode)
    attributes?.append(to: &bytes)
  }

  /// Decodes the value under the record key of `path`.
  ///
  /// - Throws: `.malformed` for bytes that `encode` never returns, such as a list whose lengths do not add up.
  public init(decoding bytes: [UInt8], path: [UInt8]) throws(FileError) {
    func malformed(_ what: String) -> FileError {
      FileError(.malformed, path: printable(path), "its record: \(what)")
    }
    var reader = LittleEndianReader(bytes)
    guard let format = reader.u8(), let kind = reader.u8(), let flags = reader.u8(), let mode = reader.u16()
    else { throw malformed("\(bytes.count) bytes are too few") }
    guard format == 1, flags <= 1 else {
      throw malformed("format \(format), flags \(flags) are unknown here; a newer version may read it")
    }
    guard mode <= 0o7777 else { throw malformed("mode \(mode)") }
    self.mode = mode
    guard (kind == 2) == DirectoryKey.isDirectory(path) else {
      throw malformed("kind \(kind) under this path")
    }
    let attributes = flags == 1 ? FileAttributes(from: &reader) : nil
    guard attributes != nil || flags == 0 && !path.isEmpty else { throw malformed("invalid attributes") }
    if let first = attributes?.firstName, kind == 2 || !KeyOrder.precedes(first, path) {
      throw malformed("an invalid hard link")
    }
    self.attributes = attributes
    switch kind {
    case 1:
      guard let depth = reader.u8(), let size = reader.u64(), let count = reader.u32(), depth <= 1,
        Int(count) * Self.itemBytes == reader.remaining
      else { throw malformed("a list that does not fit its count") }
      guard let items = PieceList.read(&reader, count: Int(count), atDepth: depth) else {
        throw malformed("an item of no valid length")
      }
      let listed = items.reduce(UInt64(0)) { $0 + UInt64($1.length) }
      guard depth == 1 || listed == size else { throw malformed("\(listed) bytes listed, \(size) stated") }
      content = .file(depth: depth, size: size, items: items)
    case 2:
      guard reader.remaining == 0 else { throw malformed("bytes left over") }
      content = .directory
    case 3:
      guard let length = reader.u16(), Int(length) == reader.remaining, length > 0,
        length < Self.maximumTargetBytes
      else { throw malformed("a link target that does not fit its length") }
      guard let target = reader.take(Int(length)), !target.contains(0) else {
        throw malformed("a NUL in a link target")
      }
      content = .link(target: Array(target))
    default:
      throw malformed("kind \(kind)")
    }
    if attributes?.special != nil, content != .file(depth: 0, size: 0, items: []) {
      throw malformed("a special file with content")
    }
  }

  package init(mode: UInt16, content: Content, attributes: FileAttributes? = nil) {
    self.attributes = attributes
    self.mode = mode
    self.content = content
  }
}

/// The encoding of a file's list of pieces.
///
/// The file's record holds a list of up to `inlineItems` pieces. A longer list is divided into pages, each stored as a
/// value under its SHA-256, and the record names the pages: a change in a large file then sends one page, not the list.
/// The content decides where pages end, so that an insertion moves only the ends nearby: after a piece whose digest
/// ends in nine zero bits (byte 31, then the low bit of byte 30), but not before `minimumPageItems` pieces, and always
/// at `maximumPageItems`.
public enum PieceList {
  package static let inlineItems = 1024
  static let minimumPageItems = 256
  public static let maximumPageItems = 2048
  /// Pieces of a file of about 128 GiB; their list takes some 450 MB of memory.
  package static let maximumPieces = 8 << 20
  /// A larger file has too many pieces, whatever its content.
  package static let largestFileBytes: UInt64 = UInt64(maximumPieces) * UInt64(FastCDC.maximum)

  /// Says what is wrong with a file above `largestFileBytes`, after its name.
  package static func excess(ofFileWith bytes: UInt64) -> String {
    "has \(readable(bytes: bytes)), and no file of over \(ByteSize(largestFileBytes)) fits: split it, or --exclude it"
  }

  /// Divides a list into pages: their ranges of indices, in order, none of them empty.
  package static func pages(of pieces: [DirectoryRecord.Item]) -> [Range<Int>] {
    var pages: [Range<Int>] = []
    var start = 0
    for index in pieces.indices {
      let count = index + 1 - start
      guard count >= minimumPageItems else { continue }
      if count == maximumPageItems || endsPage(pieces[index].digest) {
        pages.append(start..<index + 1)
        start = index + 1
      }
    }
    if start < pieces.count { pages.append(start..<pieces.count) }
    return pages
  }

  private static func endsPage(_ digest: Digest) -> Bool {
    withUnsafeBytes(of: digest) { $0[31] == 0 && $0[30] & 1 == 0 }
  }

  public static func encode(_ pieces: ArraySlice<DirectoryRecord.Item>) -> [UInt8] {
    var bytes: [UInt8] = []
    bytes.reserveCapacity(pieces.count * DirectoryRecord.itemBytes)
    for piece in pieces { piece.append(to: &bytes) }
    return bytes
  }

  /// - Returns: nil when the bytes are not a page.
  public static func decode(page bytes: [UInt8]) -> [DirectoryRecord.Item]? {
    guard !bytes.isEmpty, bytes.count % DirectoryRecord.itemBytes == 0 else { return nil }
    let count = bytes.count / DirectoryRecord.itemBytes
    guard count <= maximumPageItems else { return nil }
    var reader = LittleEndianReader(bytes)
    return read(&reader, count: count, atDepth: 0)
  }

  /// Reads `count` items. The caller has checked that there are enough bytes.
  ///
  /// - Returns: nil when an item has a length that no piece (depth 0) or page (depth 1) has.
  package static func read(
    _ reader: inout LittleEndianReader, count: Int, atDepth depth: UInt8
  ) -> [DirectoryRecord.Item]? {
    let maximumLength = depth == 0 ? FastCDC.maximum : maximumPageItems * DirectoryRecord.itemBytes
    var items: [DirectoryRecord.Item] = []
    items.reserveCapacity(count)
    for _ in 0..<count {
      guard let digest = reader.digest(), let length = reader.u32(), length > 0, Int(length) <= maximumLength
      else {
        return nil
      }
      items.append(DirectoryRecord.Item(digest: digest, length: Int(length)))
    }
    return items
  }
}
