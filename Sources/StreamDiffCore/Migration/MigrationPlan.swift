/// One of the two places that hold a migrating keyspace.
public enum MigrationSide: String, Sendable {
  case group
  /// etcd or Redis.
  case store

  public var other: Self { self == .group ? .store : .group }
}

/// Which keys move, and in which direction.
public struct MigrationPlan: Hashable, Sendable {
  /// `etcd://HOST:PORT[,…]` or `redis://HOST:PORT[,…]`. Passwords come from the server's credentials file.
  public var store: String
  /// The side that owns the data at the start.
  public var origin: MigrationSide
  /// Only keys with this prefix move, and they keep it.
  public var prefix: [UInt8]
  /// Prefixes that stay where they are.
  public var skipped: [[UInt8]]

  public init(store: String, origin: MigrationSide, prefix: [UInt8] = [], skipped: [[UInt8]] = []) {
    self.store = store
    self.origin = origin
    self.prefix = prefix
    self.skipped = skipped
  }

  package func contains(_ key: some Collection<UInt8>) -> Bool { key.starts(with: prefix) && !skips(key) }
  package func skips(_ key: some Collection<UInt8>) -> Bool { skipped.contains { key.starts(with: $0) } }

  package func overlaps(_ other: Self) -> Bool {
    store == other.store && (contains(other.prefix) || other.contains(prefix))
  }
}

package struct MigrationID: RandomID {
  package let high: UInt64
  package let low: UInt64

  package init(high: UInt64, low: UInt64) {
    self.high = high
    self.low = low
  }
}

/// Tells the group that runs a migration from a clone of its data directories.
package struct MigrationHome: Hashable, Sendable {
  /// `nil` for a single server that has never been in a group.
  let group: GroupID?
  /// Checksums of the members' addresses, or the inode of a single server's data directory.
  let locations: [UInt64]

  /// A group may replace its members one by one, and a single server may become a group.
  package func isContinued(by next: Self) -> Bool {
    if group == nil, next.group != nil { return true }
    return group == next.group && locations.contains { next.locations.contains($0) }
  }
}

extension MigrationHome {
  package init(_ members: GroupMembers?, inode: UInt64) {
    group = members?.group
    locations = members?.members.map { UInt64(CRC32C(Array($0.address.utf8)).rawValue) } ?? [inode]
  }
}
