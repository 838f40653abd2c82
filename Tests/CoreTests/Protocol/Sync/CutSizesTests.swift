import StreamDiffCore
import Testing

@Suite struct CutSizesTests {
  @Test(
    "three calls in a row cut after similar sizes of 1 MiB or more reveal a limit",
    arguments: [
      ([1_052_554, 1_065_700], nil), ([1_052_554, 1_065_700, 1_100_000], 1_052_554),
      ([7, 1_052_554, 1_065_700, 1_082_596], 1_052_554), ([1_052_554, 1_065_700, 1_500_000], nil),
      ([900_000, 900_000, 900_000], nil), ([50_000_000, 10_000_000, 50_000_000, 51_000_000], nil),
    ] as [([UInt64], UInt64?)])
  func alike(sizes: [UInt64], found: UInt64?) {
    var cuts = CutSizes()
    #expect(sizes.map { cuts.cut(after: $0) }.last == .some(found))
  }
}
