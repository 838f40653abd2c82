import StreamDiffCore

/// Decides when a version that did not fit on the disk is worth another download.
///
/// How much space it needs is unknown, because it shares files with the current tree. Each failure therefore doubles both
/// the growth of the free space and the time that the next attempt waits for.
struct SpaceShortage: Sendable {
  private static let smallestGrowth: UInt64 = 64 << 10
  private static let longestWait: Duration = .seconds(24 * 3600)

  let failure: (stage: MachineReport.Failure.Stage, message: String)
  private let failures: Int
  private let enough: UInt64
  /// Free space does not show a quota, a lack of inodes, or a file that filled the disk for a moment.
  private let retryTime: Duration

  /// - Parameter free: the bytes that are free after the failed tree has been removed.
  init(
    of offer: SourceOffer, stage: MachineReport.Failure.Stage, message: String, free: UInt64, now: Duration,
    after earlier: SpaceShortage?
  ) {
    failure = (stage, message)
    failures = earlier.map { min($0.failures + 1, 16) } ?? 0
    let grown = UInt64(
      clamping: UInt128(free) + UInt128(max(free / 16, Self.smallestGrowth)) << min(failures, 4))
    let shouldFit = free >= offer.bytes
    enough = shouldFit ? grown : min(grown, offer.bytes)
    retryTime = now + min(.seconds(shouldFit ? 60 : 3600) * (1 << failures), Self.longestWait)
  }

  func isOver(free: UInt64, now: Duration) -> Bool { free >= enough || now >= retryTime }
}
