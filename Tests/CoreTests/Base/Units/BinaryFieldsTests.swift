import StreamDiffCore
import Testing

@Suite struct BinaryFieldsTests {
  @Test("a field follows its length, and every shorter input is refused")
  func fields() {
    let layouts: [(LengthPrefix, [UInt8])] = [(.u8, [2]), (.u16, [2, 0]), (.u32, [2, 0, 0, 0])]
    for (prefix, length) in layouts {
      var bytes: [UInt8] = []
      bytes.append([0x68, 0x69], prefix: prefix)
      #expect(bytes == length + [0x68, 0x69])
      var reader = LittleEndianReader(bytes + [7])
      #expect(reader.text(prefix) == "hi")
      #expect(reader.remaining == 1)
      for count in 0..<bytes.count {
        var cut = LittleEndianReader(bytes.prefix(count))
        #expect(cut.field(prefix) == nil)
      }
    }
  }
}
