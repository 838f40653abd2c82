import StreamDiffCore
import Testing

@Suite struct DiskSpacePolicyTests {
  private static let mebibyte: UInt64 = 1 << 20

  @Test("the default is a twentieth of a small disk, and never over 256 MiB")
  func standard() {
    #expect(DiskSpacePolicy.standard(total: 64 << 20) == (64 << 20) / 20)
    #expect(DiskSpacePolicy.standard(total: 1 << 40) == 256 << 20)
  }

  @Test(
    "a configured floor is the required space, but at least what is owed; the default adds the standard to what is owed",
    arguments: [(UInt64?(300), UInt64(300)), (80, 208), (0, 208), (nil, 464)])
  func needed(floor: UInt64?, needed: UInt64) {
    let reading = DiskSpacePolicy.Reading(total: 1 << 40, available: 0, owed: 208 * Self.mebibyte)
    #expect(DiskSpacePolicy(floor.map { $0 * Self.mebibyte }).needed(reading) == needed * Self.mebibyte)
  }

  @Test("writes are refused below the floor, and accepted again only an eighth above it")
  func hysteresis() {
    var floor = DiskSpacePolicy(160 * Self.mebibyte)
    func take(_ available: UInt64) -> Bool {
      floor.take(
        DiskSpacePolicy.Reading(
          total: 1 << 30, available: available * Self.mebibyte, owed: 80 * Self.mebibyte))
    }
    // Free MiB; whether that changes anything; whether it is read-only afterwards.
    let steps: [(UInt64, Bool, Bool)] = [
      (500, false, false), (160, false, false), (159, true, true), (0, false, true), (160, false, true),
      (179, false, true), (180, true, false), (161, false, false), (10, true, true),
    ]
    for (available, changes, isReadOnly) in steps {
      let hasChanged = take(available)
      #expect(hasChanged == changes, "\(available)")
      #expect(floor.isReadOnly == isReadOnly, "\(available)")
    }
  }

  @Test("a floor beyond all numbers is never reached")
  func overflow() {
    var floor = DiskSpacePolicy(.max)
    let hasChanged = floor.take(DiskSpacePolicy.Reading(total: 1, available: .max - 1, owed: 5))
    #expect(hasChanged)
    #expect(floor.isReadOnly)
  }
}
