import StreamDiffCore
import Testing

@Suite struct ChecksumPlaceTests {
  private let content = Array("123456789".utf8)
  /// The check value of RFC 3720, with its least significant byte first.
  private let checksum: [UInt8] = [0x83, 0x92, 0x06, 0xe3]

  @Test("each layout has the bytes of the released formats")
  func layouts() {
    #expect(ChecksumPlace.first.adding(to: content) == checksum + content)
    #expect(ChecksumPlace.last.adding(to: content) == content + checksum)
    #expect("123456789".addingChecksum() == Array("123456789 e3069283\n".utf8))
  }

  @Test("every flipped bit and every truncation is detected")
  func damage() {
    for place in [ChecksumPlace.first, .last] {
      let file = place.adding(to: content)
      #expect(place.content(of: file) == content[...])
      for bit in 0..<file.count * 8 {
        var damaged = file
        damaged[bit / 8] ^= 1 << UInt8(bit % 8)
        #expect(place.content(of: damaged) == nil)
      }
      for count in 0..<file.count { #expect(place.content(of: Array(file.prefix(count))) == nil) }
    }
  }

  @Test("a reader gets the fields between the magic and the checksum")
  func fields() {
    var reader = LittleEndianReader(file: content + checksum, magic: Array("1234".utf8))
    #expect(reader?.u8() == UInt8(ascii: "5"))
    #expect(reader?.remaining == 4)
    #expect(LittleEndianReader(file: content + checksum, magic: Array("1235".utf8))?.remaining == nil)
  }
}
