/// The classes of ASCII characters. Other bytes belong to none of them.
extension UInt8 {
  package var isDigit: Bool { self >= UInt8(ascii: "0") && self <= UInt8(ascii: "9") }
  var isUppercase: Bool { self >= UInt8(ascii: "A") && self <= UInt8(ascii: "Z") }
  var isLowercase: Bool { self >= UInt8(ascii: "a") && self <= UInt8(ascii: "z") }
  var isLetter: Bool { (self | 0x20).isLowercase }
  package var isAlphanumeric: Bool { isDigit || isLetter }

  /// The value of a hexadecimal digit of either case.
  package var hexDigitValue: UInt8? {
    switch self {
    case UInt8(ascii: "0")...UInt8(ascii: "9"): self - UInt8(ascii: "0")
    case UInt8(ascii: "a")...UInt8(ascii: "f"): self - UInt8(ascii: "a") + 10
    case UInt8(ascii: "A")...UInt8(ascii: "F"): self - UInt8(ascii: "A") + 10
    default: nil
    }
  }
}

/// Two lower-case digits for each byte.
package func hexadecimal(_ bytes: [UInt8]) -> String {
  let digits = Array("0123456789abcdef".utf8)
  return String(decoding: bytes.flatMap { [digits[Int($0 >> 4)], digits[Int($0 & 15)]] }, as: UTF8.self)
}

/// Reads two hexadecimal digits, of either case, for each byte.
package func bytesOfHexadecimal(_ text: some Collection<UInt8>) -> [UInt8]? {
  let digits: [UInt8] = text.compactMap(\.hexDigitValue)
  guard digits.count == text.count, digits.count.isMultiple(of: 2) else { return nil }
  return stride(from: 0, to: digits.count, by: 2).map { digits[$0] << 4 | digits[$0 + 1] }
}

/// Undoes percent-encoding (RFC 3986 §2.1).
/// - Returns: `nil` if a percent sign is not followed by two hexadecimal digits.
package func bytesOfPercentEncoding(_ text: some Collection<UInt8>) -> [UInt8]? {
  let parts = text.split(separator: UInt8(ascii: "%"), omittingEmptySubsequences: false)
  var bytes = Array(parts[0])
  for part in parts.dropFirst() {
    guard let byte = bytesOfHexadecimal(part.prefix(2))?.first else { return nil }
    bytes += [byte] + part.dropFirst(2)
  }
  return bytes
}

extension BidirectionalCollection {
  /// Drops the matching elements at both ends.
  package func trimming(while matches: (Element) -> Bool) -> SubSequence {
    var rest = drop(while: matches)
    while let last = rest.last, matches(last) { rest.removeLast() }
    return rest
  }
}
