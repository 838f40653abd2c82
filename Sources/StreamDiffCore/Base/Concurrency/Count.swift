import Synchronization

/// A counter that never falls. Any thread may read and change it.
public final class Count: Sendable {
  private let total = Atomic<UInt64>(0)
  public init() {}
  public func add(_ amount: Int) { total.wrappingAdd(UInt64(truncatingIfNeeded: amount), ordering: .relaxed) }
  /// Sets the count to `amount` unless it is higher already.
  public func raise(to amount: UInt64) { total.max(amount, ordering: .relaxed) }
  public var value: UInt64 { total.load(ordering: .relaxed) }
}
