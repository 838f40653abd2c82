/// Divides the process's limit of open files between storage and connections.
///
/// RocksDB stops accepting writes once it fails to open a file, so connections get only what storage can never need.
package struct DescriptorBudget: Hashable, Sendable {
  /// Log segments, RocksDB's files other than tables, traces, and connections that the server opens itself.
  package static let miscellaneous = 128
  /// Tables of an open snapshot: its cache, and the flushed files that an iterator opens all at once.
  private static let snapshotFiles = 48
  /// Accepted sockets below which a server cannot serve both its peers and its clients.
  private static let minimumSockets = 64

  /// Accepted sockets that may be open at once, whatever their state.
  package let sockets: Int

  /// - Parameters:
  ///   - limit: the soft RLIMIT_NOFILE.
  ///   - inUse: descriptors that are open before storage opens.
  /// - Returns: `nil` if the limit is too low.
  package init?(limit: Int, inUse: Int) {
    // A repair opens a second database beside the first.
    sockets =
      limit - inUse - Self.miscellaneous - 2 * Self.tableFiles(limit: limit) - Self.snapshotFiles
      * Self.openSnapshots(limit: limit)
    guard sockets >= Self.minimumSockets else { return nil }
  }

  /// Table files that one database keeps open. RocksDB's table cache has 64 shards and rounds up to a multiple of them.
  package static func tableFiles(limit: Int) -> Int { min(max(limit / 5 / 64, 1), 8) * 64 }

  /// Snapshots that may be open for readers at once.
  package static func openSnapshots(limit: Int) -> Int { min(max(limit / 512, 1), 16) }

  /// The lowest power of two that suffices as a limit.
  package static func requiredLimit(inUse: Int) -> Int {
    var limit = 256
    while Self(limit: limit, inUse: inUse) == nil { limit *= 2 }
    return limit
  }
}
