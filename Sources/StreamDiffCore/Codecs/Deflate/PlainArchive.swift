/// An archive that stores its members as they are, and whose members may be gzip or zip files: the output of `docker save`,
/// or a Debian package. A damaged header ends the archive.
///
///     tar: header of 512 bytes, with an octal size at 124 and "ustar" at 257 | content, padded to 512 bytes
///     ar:  "!<arch>\n" | header of 60 bytes, with a decimal size at 48 and "`\n" at 58 | content, padded to 2 bytes
package enum PlainArchive: Sendable {
  case tar, ar

  private static let arMagic: [UInt8] = Array("!<arch>\n".utf8)
  /// "ustar" as a little-endian number.
  private static let tarMagic: Int = 0x72_6174_7375
  /// The bytes of a member by which it is recognized.
  private static let headBytes: Int = 1024
  /// A walk reads so many headers at most, so that an archive of many small files costs little.
  private static let walkedMembers: Int = 256

  /// - Parameter head: the first piece of a file.
  package init?(head: ArraySlice<UInt8>) {
    if head.starts(with: Self.arMagic) {
      self = .ar
    } else if Self.tar.memberSize(head) != nil {
      self = .tar
    } else {
      return nil
    }
  }

  private var headerBytes: Int { self == .tar ? 512 : 60 }
  private var alignment: Int { self == .tar ? 512 : 2 }

  /// Walks from header to header through the first members.
  /// - Parameter read: returns a range of the file, as far as it exists. The ranges start at ascending offsets.
  /// - Returns: the ranges of the file that are members with deflate streams.
  package func streams(read: (Range<Int>) throws -> ArraySlice<UInt8>) rethrows -> [Range<Int>] {
    var found: [Range<Int>] = []
    var offset = self == .tar ? 0 : Self.arMagic.count
    for _ in 0..<Self.walkedMembers {
      let start = offset + headerBytes
      let bytes = try read(offset..<start + Self.headBytes)
      guard let size = memberSize(bytes) else { break }
      if hasStreams(bytes, size: size) { found.append(start..<start + size) }
      offset = start + (size + alignment - 1) / alignment * alignment
    }
    return found
  }

  /// Finds the tar members with deflate streams whose headers lie in a part of a file. A changed member mostly has a changed
  /// header, so new pieces show the members that a walk does not reach, and those of a tar within a tar.
  /// - Parameter offset: the place of `bytes` in the file.
  /// - Returns: ascending ranges of the file.
  package static func tarStreams(startingIn bytes: ArraySlice<UInt8>, at offset: Int) -> [Range<Int>] {
    var found: [Range<Int>] = []
    let span = bytes.span
    for position in stride(from: -offset & (tar.alignment - 1), to: bytes.count, by: tar.alignment)
    where isTarHeader(span, at: position) {
      let member = bytes.dropFirst(position)
      guard let size = tar.memberSize(member), tar.hasStreams(member, size: size) else { continue }
      let start = offset + position + tar.headerBytes
      found.append(start..<start + size)
    }
    return found
  }

  /// Drops the members that end within `range` or before it. Members may overlap.
  /// - Returns: their parts within the range, ascending and without overlaps.
  package static func takeParts(of members: inout [Range<Int>], in range: Range<Int>) -> [Range<Int>] {
    var parts: [Range<Int>] = []
    var later: [Range<Int>] = []
    var end = range.lowerBound
    for member in members.sorted(by: { $0.lowerBound < $1.lowerBound }) where member.upperBound > end {
      let rest = max(end, member.lowerBound)..<member.upperBound
      if rest.overlaps(range) { parts.append(rest.clamped(to: range)) }
      if rest.upperBound > range.upperBound { later.append(rest) }
      end = rest.upperBound
    }
    members = later
    return parts
  }

  private static func isTarHeader(_ bytes: Span<UInt8>, at offset: Int) -> Bool {
    bytes.bits(at: 8 * (offset + 257)).lowest(40) == tarMagic
  }

  /// - Parameter member: starts with its header.
  private func hasStreams(_ member: ArraySlice<UInt8>, size: Int) -> Bool {
    DeflateContainer.hasStreams(head: member.dropFirst(headerBytes).prefix(min(size, Self.headBytes))) { [] }
  }

  /// - Returns: `nil` unless the bytes start with a header.
  private func memberSize(_ bytes: ArraySlice<UInt8>) -> Int? {
    switch self {
    case .tar:
      guard Self.isTarHeader(bytes.span, at: 0) else { return nil }
      return Self.number(bytes.dropFirst(124).prefix(12), radix: 8)
    case .ar:
      guard bytes.dropFirst(58).starts(with: "`\n".utf8) else { return nil }
      return Self.number(bytes.dropFirst(48).prefix(10), radix: 10)
    }
  }

  private static func number(_ field: ArraySlice<UInt8>, radix: Int) -> Int? {
    let space = UInt8(ascii: " ")
    let digits = field.drop { $0 == space }.prefix { $0 > space }
    return UInt(String(decoding: digits, as: UTF8.self), radix: radix).map { Int($0) }
  }
}
