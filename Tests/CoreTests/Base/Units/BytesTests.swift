import StreamDiffCore
import Testing

@Suite("Integers and text as bytes")
struct BytesTests {
  @Test("an integer is stored with its least significant byte first, and read back at any offset")
  func littleEndian() {
    var bytes: [UInt8] = [9]
    bytes.append(littleEndian: UInt32(0x0102_0304))
    #expect(bytes == [9, 4, 3, 2, 1] && [UInt8](littleEndian: UInt16(0x0102)) == [2, 1])
    #expect(UInt32(littleEndian: bytes.span.bytes, at: 1) == 0x0102_0304)
    #expect(UInt32(littleEndian: bytes.span.bytes, at: 2) == nil)
    #expect(UInt64(littleEndian: bytes.span.bytes, at: 0) == nil)
    #expect(UInt8(littleEndian: bytes.span.bytes, at: -1) == nil)
  }

  @Test("a reader returns nil at the end, and keeps what it could not return")
  func reader() {
    var reader = LittleEndianReader([1, 2, 0, 3, 0, 0, 0, 7, 8][...])
    #expect(reader.u8() == 1 && reader.u16() == 2 && reader.u32() == 3 && reader.remaining == 2)
    #expect(reader.u32() == nil && reader.u64() == nil && reader.digest() == nil && reader.take(3) == nil)
    #expect(reader.take(2).map(Array.init) == [7, 8] && reader.u8() == nil)
  }

  @Test(
    "RFC 4648 §10: known base64",
    arguments: [
      ("", ""), ("f", "Zg=="), ("fo", "Zm8="), ("foo", "Zm9v"), ("foob", "Zm9vYg=="), ("fooba", "Zm9vYmE="),
      ("foobar", "Zm9vYmFy"),
    ])
  func base64(plain: String, text: String) {
    let bytes = Array(plain.utf8)
    let unpadded = text.filter { $0 != "=" }
    #expect(Base64.encode(bytes) == text && Base64.encode(bytes, isPadded: false) == unpadded)
    #expect(decode(text) == bytes && decode(text, isStrict: false) == bytes)
    #expect(decode(unpadded, isStrict: false) == bytes)
    #expect(decode(unpadded) == (unpadded == text ? bytes : nil))
  }

  @Test("strict decoding accepts each value in one spelling only", arguments: ["Zh==", "Zm9=", "Zg"])
  func spellings(text: String) {
    #expect(decode(text) == nil && decode(text, isStrict: false) != nil)
  }

  @Test(
    "text that is not base64 is refused",
    arguments: ["Z", "Zg=", "Z===", "Zm9vY", "Zm 9", "Zm9-", "====", "Zg==Zg=="])
  func notBase64(text: String) {
    #expect(decode(text) == nil && decode(text, isStrict: false) == nil)
  }

  /// Decodes the end of a buffer, whose beginning must stay.
  private func decode(_ text: String, isStrict: Bool = true) -> [UInt8]? {
    var buffer = [1, 2] + Array(text.utf8)
    guard Base64.decode(&buffer, from: 2, isStrict: isStrict) else { return nil }
    #expect(buffer.starts(with: [1, 2]))
    return Array(buffer.dropFirst(2))
  }
}
