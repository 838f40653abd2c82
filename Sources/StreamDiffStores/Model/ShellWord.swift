/// Quotes bytes as one word of a command that a user pastes into a shell. Other than printable ASCII needs bash or zsh.
func shellWord(_ bytes: [UInt8]) -> String {
  let quote = UInt8(ascii: "'")
  let isPlain = { (byte: UInt8) in (0x20..<0x7f).contains(byte) && byte != quote }
  if bytes.allSatisfy(isPlain) { return "'\(String(decoding: bytes, as: UTF8.self))'" }
  let escaped = bytes.map { byte in
    isPlain(byte) && byte != UInt8(ascii: "\\")
      ? String(Unicode.Scalar(byte)) : "\\x\(byte < 16 ? "0" : "")\(String(byte, radix: 16))"
  }
  return "$'\(escaped.joined())'"
}
