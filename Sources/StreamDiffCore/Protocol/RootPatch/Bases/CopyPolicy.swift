/// Whether a push keeps a private copy of its source, as the base of the next patch.
package enum BaseKeeping: Sendable {
  /// The default of `push`. It uses a copy from `always`, and removes that once it is out of date.
  case unasked
  /// `--keep-base`. The copy has no limit, and a failure gives a warning.
  case always
  /// The default of `publish`, within the limits of `CopyPolicy`.
  case automatic
  /// `--no-keep-base`. It removes the copies of both kinds.
  case never
}

/// Decides when `publish` keeps, uses and evicts the copies for which no flag has asked.
package enum CopyPolicy {
  /// Copying a smaller file again takes less time than loading the index to find its old version.
  package static let leastEditedBytes: UInt64 = 4 << 20
  /// A smaller source is copied after the commit, which takes a few milliseconds.
  package static let leastEarlyBytes: UInt64 = 1 << 20
  /// A few small files cost little, and each can be replaced alone.
  package static let leastPackedFiles: Int = 256
  /// Copying a smaller file does not delay a release noticeably.
  private static let costlyFileBytes: UInt64 = 128 << 20
  /// How many bytes a disk writes while a slow link sends one: 300 MB/s beside 10 Mbit/s.
  private static let copyRatio: UInt64 = 256
  private static let maximumBytes: UInt64 = 4 << 30
  /// Loading the index of so many entries takes less time than the round trips of a comparison.
  private static let cheapEntries: Int = 10_000
  /// Each further entry of the index takes about as long as comparing this many changed bytes.
  private static let changedBytesPerEntry: UInt64 = 128
  /// Creating a file takes about as long as writing this many bytes, and at least as much disk space.
  private static let leastAverageBytes: UInt64 = 4096

  /// A large tree of tiny files gains little from patches.
  package static func isWorthKeeping(entries: Int, bytes: UInt64) -> Bool {
    bytes > 0 && bytes >= costlyEntries(entries) * leastAverageBytes
  }

  /// Creating such a file costs more than writing it. A larger one may share its blocks with the source.
  package static func isPacked(fileOf size: UInt64) -> Bool { size > 0 && size < 64 << 10 }

  /// A pack stays while three quarters of it are in use. Otherwise its files are copied again.
  package static func isWorthKeepingPack(of bytes: UInt64, usedBytes: UInt64) -> Bool {
    usedBytes > 0 && usedBytes >= bytes - bytes / 4
  }

  /// The most disk space that a file takes in a copy, with its share of the garbage in a pack.
  package static func diskBytes(ofFileOf size: UInt64, inBlocksOf block: UInt64) -> UInt64 {
    max((size + block - 1) / block * block, isPacked(fileOf: size) ? size + size / 3 + 1 : 0)
  }

  /// Whether a comparison has updated a large file in less time than its copy would take. An unchanged file does not show
  /// what its next change will cost.
  /// - Parameter changed: the bytes of its new pieces.
  package static func isLightEdit(ofFileOf size: UInt64, changed: @autoclosure () -> UInt64) -> Bool {
    size >= costlyFileBytes && (1...size / copyRatio).contains(changed())
  }

  /// A source that consists almost only of such files, as a disk image does, gets its first copy after a larger change.
  /// - Parameter lightlyEdited: the size of the files for which `isLightEdit` holds.
  package static func isWorthBeginning(bytes: UInt64, lightlyEdited: UInt64) -> Bool {
    lightlyEdited <= bytes - bytes / copyRatio
  }

  /// Whether to overwrite the changed pieces in a copied file, instead of copying it again.
  /// - Parameter unchangedBytes: what both versions have at the same offsets.
  package static func isWorthEditing(from oldSize: UInt64, to newSize: UInt64, unchangedBytes: UInt64) -> Bool
  {
    unchangedBytes > max(oldSize, newSize) / 2
  }

  /// A few changes in a large tree leave the copy as it is. They add up, until a later publication updates it.
  package static func isWorthUpdating(entries: Int, changedBytes: UInt64) -> Bool {
    changedBytes >= costlyEntries(entries) * changedBytesPerEntry
  }

  /// - Parameter isNewest: whether the copy is known to be the keyspace's newest version. Otherwise the push may need a
  ///   comparison besides its patch.
  package static func isWorthUsing(entries: Int, changedBytes: UInt64, isNewest: Bool) -> Bool {
    guard isWorthUpdating(entries: entries, changedBytes: changedBytes) else { return false }
    return isNewest || changedBytes >= BasePolicy.largeFileBytes
  }

  /// Channels usually get the same builds in turn, and share one copy. A channel gets its own if the shared one, which had
  /// another version, has not saved it a large upload.
  package static func needsOwnCopy(_ baseline: Baseline, shared: CopySummary?, sentBytes: UInt64) -> Bool {
    guard let version = baseline.version, let shared, !baseline.isNewest else { return false }
    return shared.root != version.root && sentBytes >= Fallback.notableBytes
  }

  /// Whether a release must leave a copy as it is, because another channel names its content and differs much from this one.
  package static func spares(_ copy: CopySummary?, _ baseline: Baseline, sentBytes: UInt64) -> Bool {
    guard let copy, sentBytes >= Fallback.notableBytes else { return false }
    return baseline.rootsOfOtherChannels.contains(copy.root)
  }

  /// Whether a copy has missed releases, as when a CI system restores the same cache for every job.
  package static func isStale(_ copy: CopySummary, _ baseline: Baseline) -> Bool {
    baseline.version != nil && !baseline.currentRoots.contains(copy.root)
  }

  /// The disk space for all copies together: at most a tenth of what stays free beside them.
  /// - Parameter copiedBytes: what the copies take at present.
  package static func budget(freeBytes: UInt64, copiedBytes: UInt64) -> UInt64 {
    min(maximumBytes, freeBytes / 11 + copiedBytes / 11)
  }

  /// How many copies stay.
  /// - Parameter sizes: the most recently used copy first.
  package static func survivors(of sizes: [UInt64], within budget: UInt64) -> Int {
    var total: UInt64 = 0
    for (count, size) in sizes.enumerated() {
      total += size
      if total > budget { return count }
    }
    return sizes.count
  }

  private static func costlyEntries(_ entries: Int) -> UInt64 { UInt64(max(0, entries - cheapEntries)) }
}
