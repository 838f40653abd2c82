/// Divides the memory of a machine or container between a server's connections and transfers.
///
/// Each gets a quarter, and the rest is left to storage and caches. Small machines keep a floor, because few servers reach it.
package struct MemoryBudget: Hashable, Sendable {
  /// A connection with a watch and a waiting pull.
  package static let connectionBytes = 64 << 10
  /// A transfer that its client has stopped reading at full speed.
  package static let transferBytes = 8 << 20

  package let connections: Int
  package let transfers: Int

  package init(bytes: Int) {
    connections = max(1024, bytes / 4 / Self.connectionBytes)
    transfers = max(64, bytes / 4 / Self.transferBytes)
  }
}
