/// Counts the operations that a comparison brings to a pull, and finds their total, which the source does not announce.
package struct ArrivalCount: Sendable {
  /// So many puts tell their mean size better than the keyspace's mean does.
  private static let sampledPuts: Int = 64

  /// The keyspace, as the source's hello describes it.
  package var source: (entries: UInt64, bytes: UInt64) = (0, 0)
  /// What the destination has of the keyspace. It is known only if the pull replaces and deletes nothing.
  package var heldBytes: UInt64?
  /// The puts that the source's outline lists, without their sizes.
  package var outlinedPuts: Int = 0
  private var puts: Int = 0
  private var bytes: UInt64 = 0

  package init() {}

  package mutating func add(puts: Int, bytes: Int) {
    self.puts += puts
    self.bytes += UInt64(bytes)
  }

  package var reading: ProgressReading {
    if let heldBytes {
      return ProgressReading(.receiving, done: bytes, of: source.bytes - min(heldBytes, source.bytes))
    }
    // A second round brings more than the outline has listed.
    guard outlinedPuts > 0, puts <= outlinedPuts else { return ProgressReading(.receiving, done: bytes) }
    let mean = puts < Self.sampledPuts ? source.bytes / max(1, source.entries) : bytes / UInt64(puts)
    let rest = mean.multipliedReportingOverflow(by: UInt64(outlinedPuts - puts))
    let lacking = source.bytes - min(bytes, source.bytes)
    let total = bytes + (rest.overflow ? lacking : min(rest.partialValue, lacking))
    return ProgressReading(.receiving, done: bytes, of: total, isTotalEstimated: true)
  }
}
