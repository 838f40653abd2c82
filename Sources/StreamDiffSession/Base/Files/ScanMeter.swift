import Synchronization

/// Progress of a scan: one thread or several report it, and another shows it.
public final class ScanMeter: Sendable {
  private let total = Atomic<UInt64>(0)
  private let done = Atomic<UInt64>(0)

  public init() {}

  /// Bytes read so far, and bytes to read. The total is 0 until the names are known.
  public var bytes: (done: UInt64, total: UInt64) {
    (done.load(ordering: .relaxed), total.load(ordering: .relaxed))
  }

  package func expect(_ bytes: UInt64) { total.wrappingAdd(bytes, ordering: .relaxed) }
  package func advance(_ bytes: UInt64) { done.wrappingAdd(bytes, ordering: .relaxed) }
}
