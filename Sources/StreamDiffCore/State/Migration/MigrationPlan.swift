/// One of the two places that hold a migrating keyspace.
public enum MigrationSide: String, Sendable {
  case group
  /// etcd or Redis.
  case store

  public var other: Self { self == .group ? .store : .group }
}

/// Which keys move, and in which direction.
public struct MigrationPlan: Hashable, Sendable {
  /// `etcd://HOST:PORT[,…]` or `redis://HOST:PORT[,…][/DATABASE]`. Passwords come from the server's credentials file.
  public var store: String
  /// The side that owns the data at the start.
  public var origin: MigrationSide
  /// Only keys with this prefix move, and they keep it.
  public var prefix: [UInt8]
  /// Prefixes that stay where they are.
  public var skipped: [[UInt8]]
  /// Globs in Redis's syntax. A key that matches one as a whole stays where it is, like a skipped key.
  public var excluded: [[UInt8]] {
    didSet { patterns = Self.patterns(in: excluded) }
  }
  /// Whether keys that expire move too, with their deadlines. It needs Redis.
  public var movesDeadlines: Bool
  /// `excluded`, parsed. A plan with an invalid glob has a `fault`.
  package private(set) var patterns: [KeyPattern]

  public init(
    store: String, origin: MigrationSide, prefix: [UInt8] = [], skipped: [[UInt8]] = [],
    excluded: [[UInt8]] = [], movesDeadlines: Bool = false
  ) {
    self.store = store
    self.origin = origin
    self.prefix = prefix
    self.skipped = skipped
    self.excluded = excluded
    self.movesDeadlines = movesDeadlines
    patterns = Self.patterns(in: excluded)
  }

  private static func patterns(in globs: [[UInt8]]) -> [KeyPattern] {
    globs.compactMap { try? KeyPattern($0) }
  }

  /// Whether the plan has an option of `FeatureLevel.deadlines`.
  package var hasOptions: Bool { movesDeadlines || !excluded.isEmpty }

  package func contains(_ key: some Collection<UInt8>) -> Bool { key.starts(with: prefix) && !skips(key) }

  /// Whether `--skip` or `--exclude` leaves the key where it is.
  package func skips(_ key: some Collection<UInt8>) -> Bool {
    hasSkippedPrefix(key) || pattern(excluding: key) != nil
  }

  package func hasSkippedPrefix(_ key: some Collection<UInt8>) -> Bool {
    skipped.contains { key.starts(with: $0) }
  }

  package func pattern(excluding key: some Collection<UInt8>) -> KeyPattern? {
    guard !patterns.isEmpty else { return nil }
    let key = Array(key)
    return patterns.first { $0.matches(key) }
  }

  /// Whether a key could belong to both plans. In doubt, it could.
  package func overlaps(_ other: Self) -> Bool {
    store == other.store && (mayContainKeys(under: other.prefix) || other.mayContainKeys(under: prefix))
  }

  private func mayContainKeys(under start: [UInt8]) -> Bool {
    start.starts(with: prefix) && !hasSkippedPrefix(start)
      && !patterns.contains { $0.matchesAll(under: start) }
  }

  /// This plan, with what `other` skips, excludes and moves in addition.
  package func adding(_ other: Self) -> Self {
    var sum = self
    sum.skipped += other.skipped.filter { !hasSkippedPrefix($0) }
    for glob in other.excluded where !sum.excluded.contains(glob) { sum.excluded.append(glob) }
    sum.movesDeadlines = movesDeadlines || other.movesDeadlines
    return sum
  }

  /// Every call matches its key against each pattern.
  package static let maximumPatterns = 32

  /// Why the excluded globs are unusable; `nil` if they are valid.
  package var fault: String? {
    guard excluded.count <= Self.maximumPatterns else {
      return "a migration takes at most \(Self.maximumPatterns) patterns of --exclude: use wider ones"
    }
    for glob in excluded {
      let option = "--exclude '\(printable(glob.prefix(200)))'"
      let pattern: KeyPattern
      do { pattern = try KeyPattern(glob) } catch { return "--exclude: \(error)" }
      if pattern.matchesAll(under: prefix) { return "\(option) leaves out every key" }
      // Moving out, such a pattern leaves keys of the group behind.
      if origin == .store, !pattern.literalPrefix.starts(with: prefix),
        !prefix.starts(with: pattern.literalPrefix)
      {
        return
          "\(option) matches no key with the prefix '\(printable(prefix))': a pattern covers the whole key"
      }
    }
    return nil
  }
}

extension KeyPattern {
  /// Whether the pattern matches every key that has this prefix. The second match shows that the star is not escaped.
  fileprivate func matchesAll(under prefix: [UInt8]) -> Bool {
    bytes.last == UInt8(ascii: "*") && matches(prefix) && matches(prefix + [0])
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
