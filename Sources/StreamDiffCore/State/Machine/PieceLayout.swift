/// Where a data directory stores the pieces of files. Each member chooses its own, and a directory's layout never falls.
package enum PieceLayout: Comparable, Sendable {
  /// RocksDB holds all values.
  case database
  /// Packs hold the current pieces. A versioned keyspace copies a replaced piece into RocksDB.
  case packs
  /// Packs also hold the pieces of old versions, and a replaced piece stays where it is.
  case packsWithHistory

  /// Whether a value goes to a pack, if its batch has enough of them.
  /// - Parameter isHistory: whether the keyspace is the history of a directory.
  package func packs(key: RawSpan, valueBytes: Int, in kind: KeyspaceKind, isHistory: Bool) -> Bool {
    switch self {
    case .database: false
    case .packsWithHistory where isHistory:
      valueBytes >= PackPolicy.minimumValueBytes && HistoryKey.isValue(key)
    case .packs, .packsWithHistory: PackPolicy.packs(key: key, valueBytes: valueBytes, in: kind)
    }
  }
}
