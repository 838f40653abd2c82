/// Makes the bytes of a key or a file name safe to print: whatever is not printable UTF-8 becomes `\xNN`, so that a
/// name can neither hide text nor control a terminal.
public func printable(_ bytes: some Sequence<UInt8>) -> String {
  let bytes = Array(bytes)
  var text = ""
  var index = 0
  while index < bytes.count {
    guard let (scalar, length) = firstScalar(of: bytes[index...]) else {
      text += escaped(bytes[index])
      index += 1
      continue
    }
    if scalar.value < 0x20 || (0x7f..<0xa0).contains(scalar.value) {
      for byte in bytes[index..<index + length] { text += escaped(byte) }
    } else {
      text.unicodeScalars.append(scalar)
    }
    index += length
  }
  return text
}

private func firstScalar(of bytes: ArraySlice<UInt8>) -> (Unicode.Scalar, length: Int)? {
  var parser = Unicode.UTF8.ForwardParser()
  var iterator = bytes.makeIterator()
  guard case .valid(let encoded) = parser.parseScalar(from: &iterator) else { return nil }
  return (Unicode.UTF8.decode(encoded), encoded.count)
}

private func escaped(_ byte: UInt8) -> String { "\\x\(hexadecimal([byte]))" }

/// As `printable`, and also escapes Unicode's direction controls, with which a name could reverse the rest of its line.
package func printableLine(_ text: String) -> String {
  printable(text.utf8).unicodeScalars.map { scalar in
    scalar.properties.isBidiControl ? "\\u{\(String(scalar.value, radix: 16))}" : String(scalar)
  }.joined()
}
