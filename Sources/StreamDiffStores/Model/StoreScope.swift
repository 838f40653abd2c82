package import StreamDiffCore

/// The keys that a transfer or a migration may read and write.
package struct StoreScope: Hashable, Sendable {
  /// Part of every key that a migration keeps in a store for itself. No scope contains such a key.
  static let marker = Array("!streamdiff-migration/".utf8)

  package let prefix: [UInt8]
  /// Prefixes that are left out.
  package let skipped: [[UInt8]]
  /// Patterns for keys that are left out.
  package let excluded: [KeyPattern]
  /// Whether Redis keys with a TTL are read and written with their deadlines. Otherwise they are unsupported.
  package let carriesDeadlines: Bool

  package init(
    prefix: [UInt8], skipped: [[UInt8]] = [], excluded: [KeyPattern] = [], carriesDeadlines: Bool = false
  ) {
    self.prefix = prefix
    self.skipped = skipped
    self.excluded = excluded
    self.carriesDeadlines = carriesDeadlines
  }

  package func contains(_ key: [UInt8]) -> Bool {
    key.starts(with: prefix) && !skipped.contains { key.starts(with: $0) } && !Self.isReserved(key)
      && !excluded.contains { $0.matches(key) }
  }

  /// The first key after all keys with the prefix; `nil` if there is none.
  package var end: [UInt8]? {
    prefix.lastIndex { $0 < 0xff }.map { Array(prefix[..<$0]) + [prefix[$0] + 1] }
  }

  func check(_ writes: [StoreWrite]) throws(StoreError) {
    if !carriesDeadlines, let expiring = writes.first(where: \.needsDeadlines) {
      throw StoreError(
        .unsuitable, "the key \(printable(expiring.key)) has a deadline, which only Redis with --ttl can take"
      )
    }
    guard let outside = writes.first(where: { !contains($0.key) }) else { return }
    throw StoreError(.unsuitable, "the key \(printable(outside.key)) is outside the prefix, or reserved")
  }

  private static func isReserved(_ key: [UInt8]) -> Bool {
    key.count >= marker.count
      && (0...key.count - marker.count).contains { key[$0] == marker[0] && key[$0...].starts(with: marker) }
  }
}
