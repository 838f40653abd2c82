import Glibc

/// Reads times as in RFC 3339.
enum TimeText {
  static func digits(_ text: some Collection<UInt8>) -> Int? {
    text.allSatisfy { 0x30...0x39 ~= $0 } ? Int(String(decoding: text, as: UTF8.self)) : nil
  }

  /// Reads Unix seconds from a time without a fraction. The seconds, the zone or the whole time of day may be missing.
  static func seconds(_ text: [UInt8]) -> UInt64? {
    var rest = text[...]
    func field(_ width: Int, after separators: String) -> Int32? {
      guard rest.count > width, let first = rest.first, separators.utf8.contains(first),
        let number = digits(rest.dropFirst().prefix(width))
      else { return nil }
      rest = rest.dropFirst(width + 1)
      return Int32(number)
    }
    guard let year = digits(rest.prefix(4)) else { return nil }
    rest = rest.dropFirst(4)
    guard let month = field(2, after: "-"), let day = field(2, after: "-") else { return nil }
    var (parts, offset) = (tm(), 0)
    (parts.tm_year, parts.tm_mon, parts.tm_mday) = (Int32(year - 1900), month - 1, day)
    if let hour = field(2, after: "Tt ") {
      guard let minute = field(2, after: ":") else { return nil }
      (parts.tm_hour, parts.tm_min, parts.tm_sec) = (hour, minute, field(2, after: ":") ?? 0)
      let sign = rest.first == UInt8(ascii: "-") ? -1 : 1
      if let hours = field(2, after: "+-") {
        guard hours < 24, let minutes = field(2, after: ":"), minutes < 60 else { return nil }
        offset = sign * Int(hours * 3600 + minutes * 60)
      } else if rest.first == UInt8(ascii: "Z") || rest.first == UInt8(ascii: "z") {
        rest = rest.dropFirst()
      }
    }
    // timegm normalizes its argument, which reveals 30 February and the like.
    let given = (parts.tm_mon, parts.tm_mday, parts.tm_hour, parts.tm_min, parts.tm_sec)
    let time = timegm(&parts)
    guard rest.isEmpty, given == (parts.tm_mon, parts.tm_mday, parts.tm_hour, parts.tm_min, parts.tm_sec)
    else { return nil }
    return UInt64(exactly: time - offset)
  }
}
