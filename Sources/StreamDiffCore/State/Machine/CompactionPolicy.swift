/// The sizes of the state's buffers and files on one disk. A compaction writes its output before it removes its input, so on a
/// disk below 8 GiB all sizes shrink in proportion, and one compaction stays at about a tenth of the disk.
package struct TableSizes: Hashable, Sendable {
  /// A write buffer, and a table file.
  package let file: UInt64
  /// The number of flushed files at which writes wait for a compaction.
  package let flushedFiles: UInt64

  /// - Parameter total: the size of the disk; 0 if it is unknown.
  package init(disk total: UInt64) {
    let total = total == 0 ? UInt64.max : total
    file = min(max(total / 128, 512 << 10), 64 << 20)
    flushedFiles = min(max(total / 16 / file, 8), 36)
  }

  /// The level into which flushed files are merged.
  package var baseLevel: UInt64 { 4 * file }
  /// The input of one compaction.
  package var compaction: UInt64 { flushedFiles * file + baseLevel }
}

/// Decides which keyspaces are worth rewriting to reclaim the disk space of deleted entries.
package struct CompactionPolicy: Hashable, Sendable {
  package struct Candidate: Hashable, Sendable {
    package let keyspace: UInt32
    /// Bytes deleted since the last compaction.
    package let garbage: UInt64
    /// Bytes in table files, which a compaction has to read.
    package let stored: UInt64

    package init(keyspace: UInt32, garbage: UInt64, stored: UInt64) {
      self.keyspace = keyspace
      self.garbage = garbage
      self.stored = stored
    }
  }

  /// The least garbage, in all selected keyspaces together, that is worth a flush and a compaction.
  package let minimumGarbage: UInt64
  /// The most bytes that are read to reclaim one.
  private let maximumCost: UInt64

  package init(isBelowFloor: Bool) {
    minimumGarbage = isBelowFloor ? 256 << 10 : 8 << 20
    maximumCost = isBelowFloor ? 1000 : 20
  }

  /// Whether to compact although a reader's view keeps some of the garbage. The view cannot hold what was written after it
  /// opened, so a compaction pays once the files have grown by a quarter.
  /// - Parameter earlier: the size of the tables and blob files when the wait began, or after the last such compaction.
  package func isDueBesideReader(stored: UInt64, earlier: UInt64) -> Bool {
    stored >= earlier + max(minimumGarbage, earlier / 4)
  }

  package func select(from candidates: [Candidate]) -> [Candidate] {
    let selected = candidates.filter { $0.garbage >= $0.stored / maximumCost }
    return selected.reduce(0) { $0 + $1.garbage } >= minimumGarbage ? selected : []
  }
}
