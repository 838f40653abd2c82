public import StreamDiffCore

/// A key of a directory keyspace.
///
///     record:  path | 0x00                                what the path is; see DirectoryRecord
///     page:    path | 0x00 | 0x01 | SHA-256 of the page   a page of a long list of pieces; see PieceList
///     piece:   path | 0x00 | 0x02 | SHA-256 of the piece  the bytes of a piece of the file
///
/// A path is relative, its components are separated by "/", and a directory's path ends in "/", so that a key
/// distinguishes a directory from a file. A directory sorts before what it holds, a record before its pages, and those
/// before the pieces: a receiver knows what it builds before the first byte arrives. Only an archive has a record for
/// the top directory, whose path is empty.
public struct DirectoryKey: Hashable, Sendable {
  public enum Tail: Hashable, Sendable {
    case record
    case page(Digest)
    case piece(Digest)

    package func key(of path: [UInt8]) -> [UInt8] {
      switch self {
      case .record: DirectoryKey.record(path)
      case .page(let digest): DirectoryKey.page(path, digest)
      case .piece(let digest): DirectoryKey.piece(path, digest)
      }
    }
  }

  /// The key of the top directory's record. It sorts first, and no pattern excludes it.
  package static let top: [UInt8] = [0]
  static let pageTag: UInt8 = 1
  package static let pieceTag: UInt8 = 2
  /// Leaves room in `Limits.keyBytes` for the keys of the path's pieces.
  package static let maximumPathBytes = Limits.keyBytes - 2 - Digest.byteCount
  /// NAME_MAX of the common file systems.
  static let maximumNameBytes = 255

  public let path: [UInt8]
  public let tail: Tail

  /// Parses a key that a peer sent.
  ///
  /// - Throws: `.refused` for a path that is absolute, empty, or has an empty, "." or ".." component, a name that
  ///   is too long, or one that is reserved; `.tooLarge` for a path that is too long; `.malformed` for another layout.
  public init(decoding key: Span<UInt8>) throws(FileError) { try self.init(decoding: key, after: nil) }

  /// - Parameter previous: a decoded key. If it has the same path, that path is shared, and not checked again.
  package init(decoding key: Span<UInt8>, after previous: DirectoryKey?) throws(FileError) {
    var end = 0
    while end < key.count, key[end] != 0 { end += 1 }
    guard end < key.count else { throw FileError(.malformed, "a key without a record or piece mark") }
    let path = key.extracting(0..<end).withUnsafeBufferPointer { bytes -> [UInt8] in
      guard let known = previous?.path, known.elementsEqual(bytes) else { return Array(bytes) }
      return known
    }
    if key.count > Self.top.count, path.isEmpty || path != previous?.path { try Self.check(path) }
    self.path = path
    if end + 1 == key.count {
      tail = .record
      return
    }
    guard key.count == end + 2 + Digest.byteCount else {
      throw FileError(
        .malformed, path: printable(path), "a key of \(key.count - end - 1) bytes after the path")
    }
    let digest = Digest(copying: key.extracting((end + 2)..<key.count).bytes)
    switch key[end + 1] {
    case Self.pageTag: tail = .page(digest)
    case Self.pieceTag: tail = .piece(digest)
    default:
      throw FileError(.malformed, path: printable(path), "a key with the unknown mark \(key[end + 1])")
    }
  }

  public var encoded: [UInt8] { tail.key(of: path) }

  /// Checks a path that a peer sent.
  ///
  /// - Throws: `.refused` and `.tooLarge`, as `init(decoding:)` does.
  package static func check(_ path: [UInt8]) throws(FileError) {
    guard path.count <= maximumPathBytes else {
      throw FileError(.tooLarge, path: printable(path), "a path of over \(maximumPathBytes) bytes")
    }
    let name = isDirectory(path) ? path.dropLast() : path[...]
    for component in name.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false) {
      let reason: String
      if component.isEmpty {
        reason = "an absolute path or an empty name"
      } else if component.elementsEqual([UInt8(ascii: ".")]) || component.elementsEqual("..".utf8) {
        reason = "a \(printable(component)) component"
      } else if component.count > maximumNameBytes {
        reason = "a name of over \(maximumNameBytes) bytes"
      } else if component.contains(0) {
        reason = "a NUL in a name"
      } else if TemporaryName.matches(component) {
        reason = "a name reserved for unfinished files"
      } else {
        continue
      }
      throw FileError(.refused, path: printable(path), "refused: \(reason)")
    }
  }

  /// Whether the path ends in "/", or is that of the top directory.
  package static func isDirectory(_ path: [UInt8]) -> Bool { path.isEmpty || path.last == UInt8(ascii: "/") }

  /// The path for a list that users read, in which the top directory is "./".
  package static func listed(_ path: [UInt8]) -> [UInt8] { path.isEmpty ? Array("./".utf8) : path }

  public static func record(_ path: [UInt8]) -> [UInt8] {
    var key = path
    key.append(0)
    return key
  }

  public static func page(_ path: [UInt8], _ digest: Digest) -> [UInt8] { tagged(path, pageTag, digest) }
  public static func piece(_ path: [UInt8], _ digest: Digest) -> [UInt8] { tagged(path, pieceTag, digest) }

  private static func tagged(_ path: [UInt8], _ tag: UInt8, _ digest: Digest) -> [UInt8] {
    var key: [UInt8] = []
    key.reserveCapacity(path.count + 2 + Digest.byteCount)
    key += path
    key.append(0)
    key.append(tag)
    digest.append(to: &key)
    return key
  }

  /// The path that a key belongs to: the bytes before its first NUL, or all bytes of a key without one.
  package static func path(of key: [UInt8]) -> ArraySlice<UInt8> {
    key[..<(key.firstIndex(of: 0) ?? key.endIndex)]
  }

  /// Whether the key is that of a record: nothing follows the NUL.
  package static func isRecord(_ key: [UInt8]) -> Bool { key.firstIndex(of: 0) == key.count - 1 }

  /// Whether the key is the record of a file or a link, which is what users count.
  package static func isFileRecord(_ key: [UInt8]) -> Bool {
    isRecord(key) && key.count > top.count && key[key.count - 2] != UInt8(ascii: "/")
  }
}

/// Names that hold renamed content while its old name is taken and its new one is not yet free. An interrupted transfer may
/// leave such a file. It is an ordinary file to the next transfer, which renames or deletes it.
package enum SpareName {
  private static let prefix: [UInt8] = Array("streamdiff-moved-".utf8)
  private static let digits: Int = 16

  package static func random() -> [UInt8] {
    prefix + String(UInt64.random(in: 1 << 63 ... .max), radix: 16).utf8
  }

  /// Whether the file or directory at `path` has such a name.
  package static func isName(of path: [UInt8]) -> Bool {
    let name = BytePath(DirectoryKey.isDirectory(path) ? Array(path.dropLast()) : path).name
    guard name.count == prefix.count + digits, name.starts(with: prefix) else { return false }
    return UInt64(String(decoding: name.suffix(digits), as: UTF8.self), radix: 16) != nil
  }
}

/// Names of partial files: `.streamdiff-`, 16 hex digits, `.part`. A scan leaves such files out, and the next pull into
/// a directory reuses or removes those of an interrupted one.
package enum TemporaryName {
  private static let prefix = Array(".streamdiff-".utf8)
  private static let suffix = Array(".part".utf8)
  private static let digits = 16

  package static func matches(_ name: some Collection<UInt8>) -> Bool {
    guard name.count == prefix.count + digits + suffix.count, name.starts(with: prefix) else { return false }
    let rest = name.dropFirst(prefix.count)
    let isHex = { (byte: UInt8) in (0x30...0x39).contains(byte) || (0x61...0x66).contains(byte) }
    return rest.prefix(digits).allSatisfy(isHex) && rest.dropFirst(digits).elementsEqual(suffix)
  }

  static func number(in name: [UInt8]) -> UInt64? {
    guard matches(name) else { return nil }
    return UInt64(String(decoding: name.dropFirst(prefix.count).prefix(digits), as: UTF8.self), radix: 16)
  }

  /// - Parameter number: unique among the partial files that exist at one time.
  package static func make(_ number: UInt64) -> [UInt8] {
    let hex = Array("0123456789abcdef".utf8)
    let text = (0..<digits).map { hex[Int(number >> (60 - 4 * UInt64($0)) & 15)] }
    return prefix + text + suffix
  }
}
