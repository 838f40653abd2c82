/// Decides whether the source of the last push pays as a base, and what a push without a patch tells its user.
///
/// The speed of the link plays no part. It is unknown before the push begins, and the server hands the patch on to pulls.
package enum BasePolicy {
  /// What has changed since the last push, estimated from a `PieceSample`.
  package struct Changes: Equatable, Sendable {
    /// The bytes of all new pieces.
    package var bytes = 0.0
    /// The part of `bytes` that a patch may save: it lies in large files, and resembles their old versions.
    package var patchable = 0.0

    package init(bytes: Double = 0, patchable: Double = 0) {
      (self.bytes, self.patchable) = (bytes, patchable)
    }
  }

  /// The deltas of a comparison serve smaller files well enough.
  package static let largeFileBytes: UInt64 = 256 << 10
  /// The number of changed pieces that are compared with their old versions.
  package static let probes = 32
  /// How many bytes a scan reads in the time that a comparison sends one: 1 GB/s beside 250 Mbit/s.
  private static let scanRatio = 32.0
  /// Listing a file takes about as long as reading so many bytes.
  private static let bytesPerEntry = 8192.0

  /// Whether a source with so many bytes in large files can ever pay as a base.
  package static func isWorthRemembering(largeBytes: UInt64) -> Bool {
    largeBytes >= Fallback.notableBytes
  }

  /// Whether a source has grown so much that its changes need no closer look.
  package static func isMostlyNew(bytes: UInt64, formerly old: UInt64) -> Bool { bytes / 5 > old }

  /// - Parameters:
  ///   - entries: the number of names that a scan of the base lists.
  ///   - uncachedBytes: what that scan must read.
  /// - Throws: the reason to compare instead.
  package static func check(_ changes: Changes, entries: Int, uncachedBytes: UInt64) throws(Fallback) {
    // New content passes through a patch more slowly than through a comparison.
    guard changes.patchable >= Double(Fallback.notableBytes), changes.patchable >= changes.bytes / 4
    else { throw .littleResemblance }
    guard changes.patchable * scanRatio >= Double(uncachedBytes) + Double(entries) * bytesPerEntry else {
      throw .costlyScan
    }
  }

  /// How long a push waits for a first look at a former source, which may lie on a mount that hangs.
  package static func timeout(entries: Int) -> Duration { .seconds(5) + .microseconds(200) * entries }

  /// Whether a comparison has sent most of a large file again.
  /// - Parameters:
  ///   - changed: the bytes of the file's new pieces.
  ///   - reused: the bytes that deltas have saved in all files.
  package static func hasResent(fileOf size: UInt64, changed: UInt64, reused: UInt64) -> Bool {
    let resent = min(changed, size) - min(changed, size, reused)
    return resent >= Fallback.notableBytes && resent > size / 2
  }
}
