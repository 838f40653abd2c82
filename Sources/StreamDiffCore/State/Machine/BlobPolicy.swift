/// A file of large values. Table files refer to them, so a compaction does not have to rewrite them.
package struct BlobFile: Hashable, Sendable {
  /// Newer files have higher numbers.
  package let number: UInt64
  package let bytes: UInt64
  /// Bytes to which no table refers any more.
  package let garbage: UInt64

  package init(number: UInt64, bytes: UInt64, garbage: UInt64) {
    self.number = number
    self.bytes = bytes
    self.garbage = min(garbage, bytes)
  }

  package var liveBytes: UInt64 { bytes - garbage }
}

/// Decides which blob files are worth rewriting.
///
/// RocksDB removes a file by itself once all of it is garbage. It can rewrite only the oldest files, and its own collector
/// does so in every compaction, even if they hold no garbage. This policy replaces that collector.
package struct BlobPolicy: Hashable, Sendable {
  private let minimumGarbage: UInt64
  /// The most bytes that are written to reclaim one.
  private let maximumCost: UInt64
  /// The most live bytes in one step. A step writes its output before it removes its input.
  private let stepBytes: UInt64

  /// - Parameter isThorough: disk space is short, or an operator asked for a compaction.
  package init(isThorough: Bool, stepBytes: UInt64) {
    minimumGarbage = isThorough ? 1 : CompactionPolicy(isBelowFloor: false).minimumGarbage
    maximumCost = isThorough ? 100 : 4
    self.stepBytes = max(1, stepBytes)
  }

  /// Selects the oldest files up to the point of the highest net gain, and divides them into steps.
  /// - Parameters:
  ///   - files: oldest first.
  ///   - tableBytes: the size of the table files, which each step rewrites too.
  package func steps(for files: [BlobFile], tableBytes: UInt64) -> [[BlobFile]] {
    var garbage: UInt64 = 0
    var live: UInt64 = 0
    var best = (count: 0, gain: UInt64(0))
    for (index, file) in files.enumerated() {
      garbage += file.garbage
      live += file.liveBytes
      let cost = live + tableBytes * (1 + live / stepBytes)
      if garbage >= minimumGarbage, garbage * maximumCost > cost + best.gain {
        best = (index + 1, garbage * maximumCost - cost)
      }
    }
    var steps: [[BlobFile]] = []
    var room: UInt64 = 0
    for file in files.prefix(best.count) {
      if steps.isEmpty || file.liveBytes > room {
        steps.append([])
        room = stepBytes
      }
      steps[steps.count - 1].append(file)
      room -= min(room, file.liveBytes)
    }
    return steps
  }
}
