/// The queue in which an encoding waits. Each lane runs one at a time, so that no keyspace delays another, and no patch for a
/// few receivers delays the one for all.
package struct EncodingLane: Hashable, Sendable {
  /// Encodings of each kind that wait. Each holds two views.
  package static let maximumWaiting: Int = 16
  /// Encodings that run at once. Each has a thread, and holds a frame and the lists of one file.
  private static let maximumRunning: (whole: Int, partial: Int) = (8, 4)

  private let keyspace: UInt32
  package let isPartial: Bool
  /// A step of `PatchHistory`, which must not delay a rollout.
  private let isStep: Bool

  package init(keyspace: UInt32, isPartial: Bool, isStep: Bool = false) {
    self.keyspace = keyspace
    self.isPartial = isPartial
    self.isStep = isStep
  }

  /// Whether the encodings of both lanes count towards the same `maximumWaiting`.
  package func sharesQueue(with other: EncodingLane) -> Bool {
    isPartial == other.isPartial && isStep == other.isStep
  }

  /// - Parameter isAwaited: whether a receiver waits for the encoding. If not, it runs only while no other does.
  package func mayStart(isAwaited: Bool, beside running: [EncodingLane]) -> Bool {
    guard isAwaited else { return running.isEmpty }
    let limit = isPartial ? Self.maximumRunning.partial : Self.maximumRunning.whole
    return !running.contains(self) && running.count { $0.isPartial == isPartial } < limit
  }
}
