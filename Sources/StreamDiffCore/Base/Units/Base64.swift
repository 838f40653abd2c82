/// Base64 with the alphabet of RFC 4648 §4.
public enum Base64 {
  @usableFromInline
  static let alphabet = Array("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/".utf8)

  /// The value of each ASCII byte; 255 for those outside the alphabet.
  private static let values: [UInt8] = {
    var values = [UInt8](repeating: 255, count: 256)
    for (value, digit) in alphabet.enumerated() { values[Int(digit)] = UInt8(value) }
    return values
  }()

  /// Appends `bytes` as ASCII text.
  /// - Parameter isPadded: whether `=` fills the last group of four digits.
  @inlinable
  public static func append(
    _ bytes: some Collection<UInt8>, isPadded: Bool = true, to text: inout [UInt8]
  ) {
    let digits = alphabet
    var iterator = bytes.makeIterator()
    while let first = iterator.next() {
      let second = iterator.next()
      let third = second == nil ? nil : iterator.next()
      let bits = Int(first) << 16 | Int(second ?? 0) << 8 | Int(third ?? 0)
      text.append(digits[bits >> 18])
      text.append(digits[bits >> 12 & 63])
      if second != nil { text.append(digits[bits >> 6 & 63]) } else if isPadded { text.append(0x3d) }
      if third != nil { text.append(digits[bits & 63]) } else if isPadded { text.append(0x3d) }
    }
  }

  public static func encode(_ bytes: [UInt8], isPadded: Bool = true) -> String {
    var text: [UInt8] = []
    text.reserveCapacity((bytes.count + 2) / 3 * 4)
    append(bytes, isPadded: isPadded, to: &text)
    return String(decoding: text, as: UTF8.self)
  }

  /// Decodes the text that fills `buffer` from `start` on, in place.
  ///
  /// - Parameter isStrict: accept each value in one spelling only: with its padding, and without bits beyond the last
  ///   byte (RFC 4648 §3.5). Otherwise padding may be missing.
  /// - Returns: false when the text is not base64; the buffer is then undefined from `start` on.
  public static func decode(_ buffer: inout [UInt8], from start: Int = 0, isStrict: Bool = true) -> Bool {
    var end = buffer.count
    if (end - start) % 4 == 0 {
      for _ in 0..<2 where end > start && buffer[end - 1] == UInt8(ascii: "=") { end -= 1 }
    } else if isStrict || (end - start) % 4 == 1 {
      return false
    }
    var (written, bits, count) = (start, UInt32(0), 0)
    for index in start..<end {
      let value = values[Int(buffer[index])]
      guard value != 255 else { return false }
      bits = bits << 6 | UInt32(value)
      count += 6
      if count >= 8 {
        count -= 8
        buffer[written] = UInt8(truncatingIfNeeded: bits >> UInt32(count))
        written += 1
      }
    }
    guard !isStrict || bits & (1 << UInt32(count) - 1) == 0 else { return false }
    buffer.removeSubrange(written...)
    return true
  }
}
