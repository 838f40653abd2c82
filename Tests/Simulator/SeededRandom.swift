import Glibc
import StreamDiffCore

/// Determines a test run: the same seed gives the same run.
public struct Seed: Hashable, Sendable, CustomStringConvertible {
  public let number: UInt64
  public init(_ number: UInt64) { self.number = number }
  public var description: String { "\(number)" }

  /// The seeds to run: one if `STREAMDIFF_SEED=N` is set, N if `STREAMDIFF_SEEDS=N` is set, else `count`.
  /// A debug build runs a 25th of `count`.
  public static func chosen(count: Int, sample: Int? = nil) -> [Seed] {
    if let one = value("STREAMDIFF_SEED") { return [Seed(one)] }
    return (0..<(value("STREAMDIFF_SEEDS") ?? UInt64(testSize(count, sample: sample ?? (count + 24) / 25))))
      .map {
        Seed($0)
      }
  }

  /// The command that repeats one run.
  public func replay(_ suite: String) -> String {
    "replay: STREAMDIFF_SEED=\(number) tools/test \(suite)"
  }

  private static func value(_ name: String) -> UInt64? {
    getenv(name).flatMap { UInt64(String(cString: $0)) }
  }
}

/// Pseudorandom numbers from a seed.
public struct SeededRandom: RandomNumberGenerator, Sendable {
  private var numbers: SplitMix64

  public init(seed: UInt64) { numbers = SplitMix64(seed: seed) }

  public mutating func next() -> UInt64 { numbers.next() }

  /// A number from 0 up to `bound`, which must be above zero. The bias of the remainder does not matter in tests.
  public mutating func below(_ bound: Int) -> Int { Int(next() % UInt64(bound)) }

  public mutating func oneIn(_ count: Int) -> Bool { below(count) == 0 }

  public mutating func bytes(_ count: Int) -> [UInt8] {
    var bytes: [UInt8] = []
    bytes.reserveCapacity(count + 8)
    while bytes.count < count { withUnsafeBytes(of: next()) { bytes.append(contentsOf: $0) } }
    bytes.removeLast(bytes.count - count)
    return bytes
  }
}
