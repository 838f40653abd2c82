/// Everything that a client needs for mutual TLS with one group, as one line of text.
///
/// The line is `sdtoken1` and the unpadded Base64 of these bytes. Numbers are little-endian.
///
///     u16   the size of the fields
///           the fields, each a u16 size and its bytes: the servers with commas between them, the certificate, its key, and
///           one or more CAs. All but the first are DER.
///     u32   the CRC32C of all bytes before it
///
/// A token survives line breaks, quotes and the `>` of a mail.
package struct AccessToken: Hashable, Sendable {
  /// Why a text holds no usable token. No description quotes the text.
  package enum Fault: Error, Hashable, Sendable, CustomStringConvertible {
    case missing, incomplete, damaged, newerFormat, several, tooLarge

    /// The predicate of a sentence about the place of the text.
    package var description: String {
      switch self {
      case .missing:
        "holds no token: give the line that begins with \(prefix), from `streamdiff init` or `invite`"
      case .incomplete: "holds an incomplete or damaged token: copy the whole line again"
      case .damaged: "holds a damaged token: copy it again, or get a new one from `streamdiff invite`"
      case .newerFormat: "holds a token of a newer release: upgrade streamdiff"
      case .several: "holds several tokens: keep only one"
      case .tooLarge: "is too large for a token: give only the line that begins with \(prefix)"
      }
    }
  }

  /// The limit for a token and the text around it.
  package static let maximumTextBytes = 64 << 10

  private static let marker = "sdtoken"
  package static let prefix = marker + "1"
  private static let maximumFieldBytes = 16 << 10
  /// The parser tries so many occurrences of the marker, which bounds its work.
  private static let maximumCandidates = 16
  /// A name that merely contains the prefix has fewer characters after it.
  private static let shortestFragment = 40

  /// Addresses as `HOST:PORT`.
  package let servers: [String]
  package let certificate: [UInt8]
  package let key: [UInt8]
  package let authorities: [[UInt8]]

  /// - Returns: `nil` if a part is missing, or if the parts are too large.
  package init?(servers: [String], certificate: [UInt8], key: [UInt8], authorities: [[UInt8]]) {
    self.servers = servers
    self.certificate = certificate
    self.key = key
    self.authorities = authorities
    let isComplete = !authorities.isEmpty && !fields.contains(where: \.isEmpty)
    guard isComplete, fields.reduce(0, { $0 + 2 + $1.count }) <= Self.maximumFieldBytes else { return nil }
  }

  /// Finds the token in text that mail, chat or a CI variable may have wrapped, quoted or surrounded with other words.
  package init(in text: [UInt8]) throws(Fault) {
    guard text.count <= Self.maximumTextBytes else { throw .tooLarge }
    let digits = Self.digits(of: text)
    var found: Set<AccessToken> = []
    var fault = Fault.missing
    for range in digits.ranges(of: Array(Self.marker.utf8)).prefix(Self.maximumCandidates) {
      do { found.insert(try Self.decode(digits[range.upperBound...])) } catch {
        if error != .missing { fault = error }
      }
    }
    guard found.count <= 1 else { throw .several }
    guard let token = found.first else { throw fault }
    self = token
  }

  /// The secret line.
  package var text: String {
    let body = fields.flatMap { [UInt8](littleEndian: UInt16($0.count)) + $0 }
    let bytes = ChecksumPlace.last.adding(to: [UInt8](littleEndian: UInt16(body.count)) + body)
    return Self.prefix + Base64.encode(bytes, isPadded: false)
  }

  /// Whether the text has a token or its first line, and so must not be shown.
  package static func appears(in text: [UInt8]) -> Bool {
    let prefix = Array(prefix.utf8)
    for start in text.indices where text[start] == prefix[0] && text[start...].starts(with: prefix) {
      let digits = text[(start + prefix.count)...].prefix(while: isDigit)
      if digits.count >= shortestFragment { return true }
    }
    return false
  }

  /// Whether the text starts like a token, apart from spaces and punctuation.
  package static func begins(_ text: [UInt8]) -> Bool { digits(of: text).starts(with: marker.utf8) }

  private var fields: [[UInt8]] {
    [Array(servers.joined(separator: ",").utf8), certificate, key] + authorities
  }

  /// - Parameter text: the digits after the marker. They may go on beyond the token.
  private static func decode(_ text: ArraySlice<UInt8>) throws(Fault) -> AccessToken {
    guard let format = text.first, "123456789".utf8.contains(format) else { throw .missing }
    guard format == UInt8(ascii: "1") else { throw .newerFormat }
    let digits = text.dropFirst()
    var header = LittleEndianReader(try bytes(2, of: digits))
    guard let size = header.u16().map(Int.init), size <= maximumFieldBytes else { throw .damaged }
    var reader = LittleEndianReader(try bytes(2 + size + 4, of: digits).dropFirst(2).dropLast(4))
    var fields: [[UInt8]] = []
    while let field = reader.field(.u16) { fields.append(field) }
    guard fields.count > 3 else { throw .damaged }
    let token = AccessToken(
      servers: String(decoding: fields[0], as: UTF8.self).split(separator: ",").map(String.init),
      certificate: fields[1], key: fields[2], authorities: Array(fields[3...]))
    // Encoding the token again checks the sizes, the checksum and the unused bits of the last digit.
    guard let token, digits.starts(with: token.text.utf8.dropFirst(prefix.utf8.count)) else { throw .damaged }
    return token
  }

  private static func bytes(_ count: Int, of digits: ArraySlice<UInt8>) throws(Fault) -> [UInt8] {
    let needed = (count * 4 + 2) / 3
    guard digits.count >= needed else { throw .incomplete }
    var bytes = Array(digits.prefix(needed))
    guard Base64.decode(&bytes, isStrict: false) else { throw .damaged }
    return bytes
  }

  /// Keeps only Base64 digits, and drops the line ends that JSON or YAML has written as `\n` and `\r`.
  private static func digits(of text: [UInt8]) -> [UInt8] {
    zip([0] + text, text).compactMap { previous, byte in
      let isEscapedLineEnd = previous == UInt8(ascii: "\\") && "nr".utf8.contains(byte)
      return isDigit(byte) && !isEscapedLineEnd ? byte : nil
    }
  }

  package static func isDigit(_ byte: UInt8) -> Bool {
    byte.isAlphanumeric || byte == UInt8(ascii: "+") || byte == UInt8(ascii: "/")
  }
}

extension AccessToken: CustomStringConvertible {
  /// Leaves out the key, so that a message can never show it.
  package var description: String { "a token for \(printable(servers.joined(separator: ", ").utf8))" }
}
