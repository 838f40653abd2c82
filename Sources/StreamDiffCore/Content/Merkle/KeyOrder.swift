/// The order of keys everywhere: bytewise, a prefix before the keys that it begins. Compares eight bytes a step.
public enum KeyOrder {
  /// - Returns: a number below, at or above zero when `left` comes before, equals or comes after `right`.
  public static func compare(_ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer) -> Int {
    let shared = min(left.count, right.count)
    var offset = 0
    while offset + 8 <= shared {
      let (a, b) = unsafe (word(left, offset), word(right, offset))
      if a != b { return a < b ? -1 : 1 }
      offset += 8
    }
    while offset < shared {
      let (a, b) = unsafe (left[offset], right[offset])
      if a != b { return a < b ? -1 : 1 }
      offset += 1
    }
    return left.count - right.count
  }

  public static func compare(_ left: [UInt8], _ right: [UInt8]) -> Int {
    unsafe left.withUnsafeBytes { left in unsafe right.withUnsafeBytes { unsafe compare(left, $0) } }
  }

  public static func precedes(_ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer) -> Bool {
    unsafe compare(left, right) < 0
  }

  public static func precedes(_ left: [UInt8], _ right: [UInt8]) -> Bool { compare(left, right) < 0 }

  private static func word(_ bytes: UnsafeRawBufferPointer, _ offset: Int) -> UInt64 {
    unsafe UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: offset, as: UInt64.self))
  }
}

/// Keys from `lower` on and below `upper`; `nil` where there is no bound.
public struct KeyRange: Hashable, Sendable {
  public var lower: [UInt8]
  public var upper: [UInt8]?

  public init(from lower: [UInt8], to upper: [UInt8]?) {
    self.lower = lower
    self.upper = upper
  }

  public static let all = KeyRange(from: [], to: nil)

  public var isEmpty: Bool {
    guard let upper else { return false }
    return !KeyOrder.precedes(lower, upper)
  }

  public func contains(_ key: [UInt8]) -> Bool { !KeyOrder.precedes(key, lower) && !ends(before: key) }

  /// Whether all of `other` lies in this range.
  func contains(_ other: KeyRange) -> Bool {
    guard !KeyOrder.precedes(other.lower, lower) else { return false }
    guard let upper else { return true }
    return other.upper.map { !KeyOrder.precedes(upper, $0) } ?? false
  }

  func overlaps(_ other: KeyRange) -> Bool { !ends(before: other.lower) && !other.ends(before: lower) }

  /// Whether `key` and all keys after it lie beyond the range.
  func ends(before key: [UInt8]) -> Bool { upper.map { !KeyOrder.precedes(key, $0) } ?? false }
}
