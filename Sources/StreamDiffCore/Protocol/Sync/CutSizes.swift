/// Recognises calls that are always cut after the same number of bytes. A proxy that limits the size of requests
/// does that when the response has begun, and can no longer say why.
public struct CutSizes: Sendable {
  /// Nobody sets a lower limit (nginx's default is 1 MiB).
  private static let minimum: UInt64 = 1 << 20
  private static let samples = 3

  private var sizes: [UInt64] = []

  public init() {}

  /// - Parameter bytes: how many a call had sent when it was cut.
  /// - Returns: the approximate limit; `nil` while the sizes are not alike.
  public mutating func cut(after bytes: UInt64) -> UInt64? {
    sizes = sizes.suffix(Self.samples - 1) + [bytes]
    guard sizes.count == Self.samples, let low = sizes.min(), let high = sizes.max() else { return nil }
    // Each time some more bytes are on their way.
    return low >= Self.minimum && high - low <= low / 8 ? low : nil
  }
}
