import StreamDiffCore

/// Writes the parts of JSON (RFC 8259) that the output of this program needs.
public enum JSONText {
  /// Quotes and escapes a string.
  public static func string(_ text: String) -> String {
    var bytes: [UInt8] = []
    append(string: text.utf8, to: &bytes)
    return String(decoding: bytes, as: UTF8.self)
  }

  /// Appends a quoted string.
  ///
  /// - Returns: false when the bytes are not valid UTF-8; nothing is appended then.
  @discardableResult
  package static func append(string bytes: some Collection<UInt8>, to text: inout [UInt8]) -> Bool {
    guard isUTF8(bytes) else { return false }
    text.append(UInt8(ascii: "\""))
    defer { text.append(UInt8(ascii: "\"")) }
    // Without an early exit, the compiler can vectorize this.
    guard bytes.reduce(0, { $0 | escapeFlag($1) }) != 0 else {
      text.append(contentsOf: bytes)
      return true
    }
    for byte in bytes {
      switch byte {
      case UInt8(ascii: "\""), UInt8(ascii: "\\"): text += [UInt8(ascii: "\\"), byte]
      case 0x0a: text += "\\n".utf8
      case 0x0d: text += "\\r".utf8
      case 0x09: text += "\\t".utf8
      case 0..<0x20, 0x7f: text += "\\u00".utf8 + [hex[Int(byte >> 4)], hex[Int(byte & 15)]]
      default: text.append(byte)
      }
    }
    return true
  }

  private static func escapeFlag(_ byte: UInt8) -> UInt8 {
    let control: UInt8 = (byte < 0x20 ? 1 : 0) | (byte == 0x7f ? 1 : 0)
    return control | (byte == UInt8(ascii: "\"") ? 1 : 0) | (byte == UInt8(ascii: "\\") ? 1 : 0)
  }

  private static func isUTF8(_ bytes: some Collection<UInt8>) -> Bool {
    let isValid = bytes.withContiguousStorageIfAvailable { bytes in
      do throws(Unicode.UTF8.ValidationError) { _ = try UTF8Span(validating: bytes.span) } catch {
        return false
      }
      return true
    }
    return isValid ?? (String(validating: bytes, as: UTF8.self) != nil)
  }

  /// Returns `"name":"…"`, or `"name_base64":"…"` for bytes that are not valid UTF-8.
  public static func member(_ name: String, _ bytes: [UInt8]) -> [UInt8] {
    var text: [UInt8] = []
    appendMember(name, bytes, to: &text)
    return text
  }

  /// Returns `{"name":…}`, with the member that `member` returns.
  public static func object(_ name: String, _ bytes: [UInt8]) -> [UInt8] {
    [UInt8(ascii: "{")] + member(name, bytes) + [UInt8(ascii: "}")]
  }

  /// Returns a line of NDJSON without its line feed: `{"key":…,"value":…}`, with base64 members for bytes that are not
  /// valid UTF-8.
  public static func entry(key: [UInt8], value: [UInt8]) -> [UInt8] {
    var text: [UInt8] = []
    appendEntry(key: key, value: value, to: &text)
    return text
  }

  package static func appendEntry(
    key: some Collection<UInt8>, value: some Collection<UInt8>, to text: inout [UInt8]
  ) {
    text.append(UInt8(ascii: "{"))
    appendMember("key", key, to: &text)
    text.append(UInt8(ascii: ","))
    appendMember("value", value, to: &text)
    text.append(UInt8(ascii: "}"))
  }

  private static func appendMember(_ name: String, _ bytes: some Collection<UInt8>, to text: inout [UInt8]) {
    let start = text.count
    text.append(UInt8(ascii: "\""))
    text += name.utf8
    text += "\":".utf8
    if append(string: bytes, to: &text) { return }
    text.removeSubrange(start...)
    text += "\"\(name)_base64\":\"".utf8
    Base64.append(bytes, to: &text)
    text.append(UInt8(ascii: "\""))
  }

  private static let hex = Array("0123456789abcdef".utf8)
}
