/// Decides how long a server holds the operations of an upload, so that they fill a batch whose pieces go to a pack.
///
/// A slow link brings chunks below `PackPolicy.minimumAppend`. Each sender may have at least `SyncLimits.leastCredit` in
/// flight, which is twice what is held here, so holding never stops one. A sender that pauses may be waiting for its window
/// all the same, and gets its acknowledgement at once.
package enum BatchFill {
  /// The operations of one chunk.
  package struct Arrival: Sendable {
    let time: Duration
    let bytes: Int
    /// The part of `bytes` that a pack would take.
    let packedBytes: Int

    package init(at time: Duration, bytes: Int, packedBytes: Int) {
      self.time = time
      self.bytes = bytes
      self.packedBytes = packedBytes
    }

    package init(of operations: EncodedOperations, at time: Duration) {
      let packedBytes = PackPolicy.packed(in: operations).reduce(0) { $0 + $1.put.value.count }
      self.init(at: time, bytes: operations.bytes.count, packedBytes: packedBytes)
    }
  }

  /// Leaves room for one more chunk in a command of 1 MiB.
  package static let fullBytes: Int = 896 << 10
  private static let leastPackedBytes: Int = PackPolicy.minimumAppend(packBytes: .max)
  /// How long a batch waits that a pack would take already, and one that it would not.
  private static let timeout: Duration = .milliseconds(250)
  private static let timeoutOfSmallBatch: Duration = .seconds(1)
  /// A sender has paused after so many of its usual gaps between chunks.
  private static let gapsInPause: Int = 3
  private static let shortestPause: Duration = .milliseconds(5)

  /// The most commands that share a sync, and how long the first of them waits. A broken connection loses their work.
  package static let sharingCommands: Int = 11
  package static let sharingTimeout: Duration = .seconds(2)

  /// Whether commands of these sizes are enough for one sync. They stay in memory until they are applied.
  package static func fillsSync(_ commandBytes: [Int]) -> Bool {
    commandBytes.count >= sharingCommands || commandBytes.reduce(0, +) >= 9 << 20
  }

  /// When to write the waiting operations, unless more arrive first. The time may have passed.
  /// - Parameter writtenBytes: those of the session's earlier batches. The first batches are small, because the sender's
  ///   controller starts from their acknowledgements.
  package static func dueTime(of waiting: some Sequence<Arrival>, after writtenBytes: Int) -> Duration {
    let wantedBytes = min(fullBytes, writtenBytes / 2)
    var (bytes, packedBytes, count) = (0, 0, 0)
    var (first, last) = (Duration.zero, Duration.zero)
    for arrival in waiting {
      if count == 0 { first = arrival.time }
      last = arrival.time
      count += 1
      bytes += arrival.bytes
      packedBytes += arrival.packedBytes
      if bytes >= fullBytes { return first }
    }
    // Small files and deletions go to the database in any case.
    guard packedBytes > 0 else { return first }
    guard packedBytes >= leastPackedBytes else { return first + timeoutOfSmallBatch }
    guard bytes < wantedBytes else { return first }
    let gap = (last - first) / max(1, count - 1)
    return min(first + timeout, last + max(shortestPause, gap * gapsInPause))
  }
}
