/// Decides before a pull writes whether its entries fit into a database that makes room by evicting keys.
package struct SpaceBudget: Sendable {
  /// One server of the database.
  package struct Shard: Sendable {
    /// Names the server and its limit in messages.
    let name: String
    let freeBytes: Int
    fileprivate var neededBytes = 0

    package init(name: String, freeBytes: Int) {
      self.name = name
      self.freeBytes = freeBytes
    }
  }

  /// The hash table's entry and bucket, the object's header, and the headers of two strings.
  private static let entryOverhead = 64
  /// An entry and a bucket in the table of keys that expire.
  private static let deadlineOverhead = 40

  private var shards: [Shard]
  private let shardOfKey: @Sendable ([UInt8]) -> Int?

  /// - Parameter shardOfKey: returns an index into `shards`, or `nil` for a key on a server that does not evict.
  package init(_ shards: [Shard], shardOfKey: @escaping @Sendable ([UInt8]) -> Int?) {
    self.shards = shards
    self.shardOfKey = shardOfKey
  }

  /// Counts a put. Deletions free nothing for it, because they come last.
  mutating func put(_ key: [UInt8], valueBytes: Int, replacing oldBytes: Int?, addsDeadline: Bool) {
    guard let shard = shardOfKey(key) else { return }
    let freed = oldBytes.map(Self.allocation) ?? -(Self.allocation(key.count) + Self.entryOverhead)
    shards[shard].neededBytes +=
      Self.allocation(valueBytes) - freed + (addsDeadline ? Self.deadlineOverhead : 0)
  }

  var refusal: ClientFailure? {
    guard let shard = shards.first(where: { $0.neededBytes > max(0, $0.freeBytes) }) else { return nil }
    return ClientFailure(
      .refused,
      "\(shard.name) would evict keys: the pull needs about \((shard.neededBytes + 1023) >> 10) KiB, and "
        + "\(max(0, shard.freeBytes) >> 10) KiB are free; nothing has been changed. Raise maxmemory, or pass "
        + "--allow-eviction")
  }

  /// jemalloc's size classes: four for each doubling, and at least 8 bytes apart.
  private static func allocation(_ bytes: Int) -> Int {
    let step = max(8, (1 << (Int.bitWidth - bytes.leadingZeroBitCount)) / 8)
    return (bytes / step + 1) * step
  }
}
